package vconn

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testserver"
	"github.com/fdengine/fullduplex/proto/resp"
)

var (
	seeds     = flag.Int("differential.seeds", 6, "number of random programs")
	firstSeed = flag.Int("differential.first", 1, "seed of the first one")
)

// The commands of the random programs. % stands for one of three keys or channels.
var (
	dataCommands = []string{
		"SET % 1", "GET %", "INCR %", "DEL %", "RPUSH l% x", "LPOP l%", "INCR l%", "HGETALL h", "HSET h f %", "PING", "ECHO %", "DBSIZE",
		"BLPOP l% 0.01", "BLPOP l% x", "BLPOP", "GET", "NOSUCH %", "PUBLISH % hello", "WAIT 0 0", "WAIT x 1", "WAIT 0", "ACL WHOAMI",
		"EVAL return(1) 0", "EVALSHA " + digest("return(1)") + " 0", "EVAL return( 0", "SCRIPT FLUSH", "EVAL return{'message','a','b'} 0",
	}
	txCommands = []string{
		"MULTI", "MULTI", "MULTI", "EXEC", "EXEC", "EXEC", "EXEC", "DISCARD", "WATCH %", "WATCH %", "WATCH % %", "UNWATCH",
		"MULTI x", "EXEC x", "DISCARD x", "WATCH", "UNWATCH x",
	}
	sessionCommands = []string{
		"SELECT 0", "SELECT 1", "SELECT 99", "SELECT x", "SELECT 01", "SELECT", "HELLO", "HELLO 2", "HELLO 3", "HELLO 4", "HELLO 3 x",
		"HELLO 3 AUTH ann pw SETNAME %", "HELLO 2 AUTH ann wrong", "AUTH secret", "AUTH default secret", "AUTH ann pw", "AUTH bob pw",
		"AUTH wrong", "AUTH nobody pw", "AUTH", "AUTH a b c", "RESET", "RESET", "RESET x", "CLIENT SETNAME %", "CLIENT SETNAME é", "CLIENT SETNAME",
		"CLIENT GETNAME", "CLIENT GETNAME x", "CLIENT NOSUCH", "CLIENT NO-EVICT on", "CLIENT TRACKING on OPTIN", "CLIENT GETREDIR", "READONLY",
	}
	pubsubCommands = []string{
		"SUBSCRIBE %", "PSUBSCRIBE p*", "SSUBSCRIBE s", "UNSUBSCRIBE %", "UNSUBSCRIBE a b c", "UNSUBSCRIBE a b c", "PUNSUBSCRIBE", "PUNSUBSCRIBE",
		"SUNSUBSCRIBE", "SUNSUBSCRIBE", "SUBSCRIBE",
	}
)

// party is one client on one side of the comparison.
type party struct {
	*client
	messages []string
}

var (
	helloID = regexp.MustCompile(`\$2 id :\d+`)
	message = regexp.MustCompile(`^[*>]3 \$7 message \$1 . \$5 hello`)
)

// run pipelines commands and returns their replies.
func (p *party) run(commands []string) (replies []string) {
	require.NoError(p.t, p.conn.SetDeadline(time.Now().Add(time.Minute)))
	p.send(commands...)
	for _, command := range commands {
		reply := p.next()
		if command == "UNSUBSCRIBE a b c" && reply[0] != '-' {
			reply += p.next() + p.next()
		}
		replies = append(replies, helloID.ReplaceAllString(reply, "id"))
	}
	return replies
}

func (p *party) next() string {
	for {
		frame := p.reply()
		if !message.MatchString(frame) {
			return frame
		}
		p.messages = append(p.messages, frame)
	}
}

// agree compares replies, apart from the differences that docs/DROPIN.md lists.
func agree(direct, virtual string) bool {
	switch {
	case virtual == "+RESET" && direct == noAuth: // Redis 6.2
		return true
	case strings.Contains(direct+virtual, "NOAUTH "): // servers differ in whether they check the syntax first
		return direct[0] == '-' && virtual[0] == '-'
	case strings.HasPrefix(virtual, "-EXECABORT"): // may name another reason
		return strings.HasPrefix(direct, "-EXECABORT")
	}
	return direct == virtual
}

func TestRandomStatefulCommandsAgreeWithADirectConnection(t *testing.T) {
	for _, password := range []string{"", "secret"} {
		t.Run("password="+password, func(t *testing.T) {
			t.Parallel()
			var servers [2]*testserver.Redis
			for i := range servers {
				servers[i] = testserver.StartRedis(t, testserver.RedisOptions{Password: password, Args: []string{"--hz", "100"}})
				servers[i].Text("ACL", "SETUSER", "ann", "on", ">pw", "+@all", "~*", "&*")
				servers[i].Text("ACL", "SETUSER", "bob", "on", ">pw", "+@all", "-incr", "-subscribe", "~a", "~l*", "~fullduplex:*", "&*")
			}
			for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
				if !t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { compareProgram(t, servers, seed) }) {
					return
				}
			}
		})
	}
}

func compareProgram(t *testing.T, servers [2]*testserver.Redis, seed int) {
	random := rand.New(rand.NewPCG(uint64(seed), 0))
	d := &Dialer{FindCluster: true, ErrorReplies: true}
	d.Options.Engine.BackoffMin = time.Millisecond
	defer d.Close()
	var direct, virtual [3]*party
	var history [3][]string
	var inTx [3]bool // may be
	for i := range direct {
		conn, err := net.Dial("tcp", servers[0].Addr())
		require.NoError(t, err)
		defer conn.Close()
		direct[i] = &party{client: &client{t: t, conn: conn, scan: resp.NewScanner(resp.Limits{})}}
		virtual[i] = &party{client: dial(t, d, servers[1].Addr())}
	}
	var i int
	defer func() {
		if t.Failed() {
			t.Log(strings.Join(history[i][max(len(history[i])-15, 0):], "\n"))
		}
	}()
	compare := func(commands ...string) {
		want := direct[i].run(commands)
		history[i] = append(history[i], fmt.Sprintf("%q: %.60q", commands, want))
		for j, got := range virtual[i].run(commands) {
			require.True(t, agree(want[j], got), "%s\ndirect:  %s\nvirtual: %s", commands[j], want[j], got)
		}
	}
	kinds := [][]string{dataCommands, dataCommands, dataCommands, txCommands, txCommands, sessionCommands, sessionCommands, pubsubCommands}
	for range 200 {
		i = random.IntN(len(direct))
		var commands []string
		for n := 1 + random.IntN(2)*random.IntN(6); len(commands) < n; {
			kind := kinds[random.IntN(len(kinds))]
			command := kind[random.IntN(len(kind))]
			// A subscription is refused inside MULTI, and servers mix messages into the reply to EXEC.
			if inTx[i] && (slices.Contains(pubsubCommands, command) || strings.HasPrefix(command, "PUBLISH")) {
				continue
			}
			// Redis 8 drops the reply to a failed login that follows another reply.
			if (inTx[i] || len(commands) > 0) && (strings.HasSuffix(command, "wrong") || strings.Contains(command, "nobody")) {
				continue
			}
			inTx[i] = command == "MULTI" || inTx[i] && command != "EXEC" && command != "DISCARD" && command != "RESET"
			for strings.Contains(command, "%") {
				command = strings.Replace(command, "%", string(rune('a'+random.IntN(3))), 1)
			}
			commands = append(commands, command)
		}
		compare(commands...)
	}
	for i = range direct {
		compare("RESET")
		require.Equal(t, direct[i].messages, virtual[i].messages)
	}
	const dump = `local all = {}
		for db = 0, 1 do
			redis.call('SELECT', db)
			local keys = redis.call('KEYS', '*')
			table.sort(keys)
			for _, key in ipairs(keys) do all[#all + 1] = db .. key .. redis.call('DUMP', key) end
		end
		return table.concat(all, ' ')`
	require.Equal(t, servers[0].Text("EVAL", dump, "0"), servers[1].Text("EVAL", dump, "0"))
	for _, s := range servers {
		s.Text("FLUSHALL")
		s.Text("SCRIPT", "FLUSH")
	}
}
