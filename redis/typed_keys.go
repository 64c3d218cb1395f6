package redis

import (
	"fmt"
	"log/slog"
	"time"
)

// CopyArgs are the options of Copy.
type CopyArgs struct {
	DB      Optional[int64] // the destination database; by default the current one
	Replace bool            // overwrite the destination
}

func (c *typedCall) copyArgs(a CopyArgs) *typedCall {
	return c.validOption("DB", a.DB).flag("REPLACE", a.Replace)
}

// MigrateArgs are the arguments of Migrate.
type MigrateArgs struct {
	Host, Port         string
	Username, Password string
	DB                 int64
	Keys               []string
	Timeout            time.Duration // for each exchange between the servers; must be positive and finite
	Copy               bool          // keep the keys on this server
	Replace            bool          // overwrite keys on the other server
}

// Format prints the destination without its credentials, for every verb.
func (a MigrateArgs) Format(f fmt.State, _ rune) {
	_, _ = fmt.Fprintf(f, "MigrateArgs(%d keys to %s:%s)", len(a.Keys), a.Host, a.Port)
}

// LogValue implements slog.LogValuer with the output of Format, which omits the credentials.
func (a MigrateArgs) LogValue() slog.Value { return slog.StringValue(fmt.Sprint(a)) }

func (c *typedCall) migrateArgs(a MigrateArgs) *typedCall {
	if a.Timeout <= 0 || a.Timeout == Forever {
		return c.reject("Timeout must be positive and finite")
	}
	c.str(a.Host).str(a.Port).str("").int(a.DB).int(millis(a.Timeout)).flag("COPY", a.Copy).flag("REPLACE", a.Replace)
	if a.Username != "" {
		c.str("AUTH2").str(a.Username).str(a.Password)
	} else {
		c.strOption("AUTH", a.Password)
	}
	return c.skipEmpty(len(a.Keys)).str("KEYS").strs(a.Keys)
}

func (d *decoder) migrated() bool { return string(d.view()) != "NOKEY" }

// Order is a sort direction. The zero value is the command's default.
type Order string

// The sort directions.
const (
	Asc  Order = "ASC"
	Desc Order = "DESC"
)

// SortArgs are the options of Sort. In a pattern, * stands for the element.
type SortArgs struct {
	By            string   // pattern of the keys to sort by
	Get           []string // patterns of the keys to return; "#" is the element itself
	Offset, Count int64    // a Count of 0 means all
	Order         Order
	Alpha         bool // compare as text instead of as numbers
}

func (c *typedCall) sortArgs(a SortArgs) *typedCall {
	c.strOption("BY", a.By).limit(a.Offset, a.Count)
	for _, pattern := range a.Get {
		c.str("GET").str(pattern)
	}
	return c.word(string(a.Order)).flag("ALPHA", a.Alpha)
}
