// Package command describes commands as a server's COMMAND reply does: arity, flags, key positions
// and cluster routing policies. [Table] is generated from current servers, and [Parse] reads the
// same facts at run time. An [Entry] adds what servers do not report, such as idempotence and
// connection state. [Args] holds the encoded arguments of one command. The package does no I/O.
package command

//go:generate sh -c "go run ./gen table.go $(../../../.ci/matrix --path redis-8.8 valkey-9.1)"

// Info describes a command or subcommand.
type Info struct {
	Name     string // in upper case; a subcommand is written CLIENT|ID
	Arity    int    // argument count including the name; negative: at least that many
	Flags    Flags
	Keys     []KeySpec
	Request  string // the request_policy tip, such as "all_shards"; empty: none
	Response string // the response_policy tip, such as "agg_sum"; empty: none
}

// Accepts reports whether argc arguments, including the name, satisfy the arity.
func (i *Info) Accepts(argc int) bool { return argc == i.Arity || i.Arity < 0 && argc >= -i.Arity }

// Flags is a set of command flags.
type Flags uint8

// The flags that matter to a client.
const (
	Write    Flags = 1 << iota // may modify data; not set for scripts
	ReadOnly                   // reads data and modifies none
	Blocking                   // may block the connection
	NoMulti                    // is rejected inside MULTI
	NoAuth                     // is allowed before authentication
	Admin                      // is administrative
)

// Table holds the commands of current servers by name. It must not be modified. Where servers
// disagree, it has the looser arity and only the flags that all of them report.
var Table = func() map[string]*Info {
	t := make(map[string]*Info, len(generated))
	for i := range generated {
		t[generated[i].Name] = &generated[i]
	}
	return t
}()
