package redis

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

// keyOf returns the key of a command, or "-" if it has none.
func keyOf(c interface{ Key() ([]byte, bool) }) string {
	if key, ok := c.Key(); ok {
		return string(key)
	}
	return "-"
}

// keySamples are commands whose key positions do not follow from their arity alone. The tests
// compare their keys with those that a real server finds.
var keySamples = []string{
	"EVAL return 0", "EVAL return 1 k", "EVAL return 2 k l m", "EVALSHA abc 1 k", "EVALSHA abc 0 k", "EVAL_RO return 1 k", "EVALSHA_RO abc 2 k l",
	"EVAL return 00 k", "FCALL f 1 k", "FCALL f 0", "FCALL_RO f 2 k l",
	"XREAD STREAMS s 0", "XREAD COUNT 5 STREAMS s t 0 0", "XREAD BLOCK 5 COUNT 5 STREAMS s 0",
	"XREADGROUP GROUP g c STREAMS s >", "XREADGROUP GROUP STREAMS COUNT COUNT 2 NOACK BLOCK 0 STREAMS s t > >", "xread streams streams 0",
	"BITOP AND d a b", "PFDEBUG GETREG k", "OBJECT ENCODING k", "object freq k", "OBJECT IDLETIME k", "OBJECT REFCOUNT k", "MEMORY USAGE k", "MEMORY USAGE k SAMPLES 5",
	"XGROUP CREATE k g $", "XGROUP CREATECONSUMER k g c", "XGROUP DELCONSUMER k g c", "XGROUP DESTROY k g", "XGROUP SETID k g 0",
	"XINFO STREAM k", "XINFO GROUPS k", "XINFO CONSUMERS k g",
	"SINTERCARD 2 a b", "ZDIFF 2 a b WITHSCORES", "ZINTER 1 a", "ZINTERCARD 1 a", "ZUNION 2 a b", "ZMPOP 1 a MIN", "LMPOP 2 a b LEFT",
	"BLMPOP 0 2 a b LEFT", "BZMPOP 0 1 a MIN", "ZUNIONSTORE d 2 a b", "ZINTERSTORE d 1 a", "ZDIFFSTORE d 1 a", "ZRANGESTORE d a 0 1",
	"MIGRATE h 1 k 0 5", "MIGRATE h 1 k 0 5 COPY REPLACE AUTH p", "MIGRATE h 1 k 0 5 AUTH2 u p",
	"SORT k BY w_* GET o_* STORE d", "SORT_RO k GET #", "GEORADIUS k 0 0 1 m STORE d", "GEORADIUSBYMEMBER k m 1 m STOREDIST d", "GEOSEARCHSTORE d k FROMMEMBER m BYRADIUS 1 m",
	"COPY a b REPLACE", "RENAME a b", "LMOVE a b LEFT RIGHT", "SMOVE a b m", "RPOPLPUSH a b", "MSET a 1 b 2", "DEL a b", "LCS a b", "PFMERGE d a", "PFCOUNT a b",
	"SET k v EX 5", "GETEX k PERSIST", "XADD k NOMKSTREAM * f v", "XAUTOCLAIM k g c 0 0", "ZADD k NX 1 m", "RESTORE k 0 v", "BLMOVE a b LEFT RIGHT 0", "WATCH a b",
	"MSETEX 1 a v EX 60", "MSETEX 2 a v b w NX", "SORT k STORE a STORE b", "SORT k BY store LIMIT 0 1 GET store ALPHA", "BLPOP a b c 0",
}

// migrateKeys returns a MIGRATE command that ends with the given arguments. It has an empty
// argument, so it cannot be written as a line of keySamples.
func migrateKeys(behind ...any) *Cmd {
	return NewCmd("MIGRATE", "h", 1, "", 0, 5, "AUTH2", "KEYS", "x").Args(behind...)
}

// getKeys asks a server for the keys of a command.
func getKeys(t *testing.T, s *testserver.Witness, cmd *Cmd) (keys []string) {
	t.Helper()
	ask := []string{"COMMAND", "GETKEYS"}
	for i := range cmd.args.Count() {
		ask = append(ask, string(cmd.args.At(i)))
	}
	reply, err := s.Do(ask...)
	if err != nil { // the command has no keys; a key count of zero gives "Invalid arguments"
		require.Regexp(t, "no key arguments|Invalid arguments", err.Error(), ask)
		return nil
	}
	for _, key := range reply.([]any) {
		keys = append(keys, key.(string))
	}
	return keys
}

// sampleCommands returns at least one sample of each command of the server that takes arguments.
func sampleCommands(t *testing.T, s *testserver.Redis) []*Cmd {
	cmds := []*Cmd{NewCmd("MIGRATE", "h", 1, "", 0, 5, "KEYS", "k", "l")}
	if testserver.RedisVersion().AtLeast(7, 0) { // 6.2 mistakes an AUTH argument "KEYS" for the KEYS option
		cmds = append(cmds, migrateKeys("KEYS", "k", "l"), migrateKeys("AUTH", "KEYS", "KEYS", "k"))
	}
	sampled := map[string]bool{}
	for _, line := range keySamples {
		if cmd := split(line); s.Has(cmd.Name()) {
			cmds, sampled[cmd.Name()] = append(cmds, cmd), true
		}
	}
	for _, sc := range serverCommands(t, connect(t, Options{Addr: s.Addr()})) {
		if slices.Contains(sc.flags, "movablekeys") {
			require.True(t, sampled[sc.words], "%s needs a sample", sc.words)
			continue
		}
		for _, argc := range []int{max(sc.arity, -sc.arity), max(sc.arity, 4-sc.arity)} {
			cmd := split(sc.words)
			for i := cmd.args.Count(); i < argc; i++ {
				cmd.Arg(fmt.Sprint("a", i))
			}
			if !sc.subs && cmd.args.Count() > 1 {
				cmds = append(cmds, cmd)
			}
		}
	}
	require.Greater(t, len(cmds), 400)
	return cmds
}

func TestKeysOfEveryCommandMatchServerGetKeys(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	w := s.Witness()
	for _, cmd := range sampleCommands(t, s) {
		frame := cmd.appendTo(nil)
		want, shown := getKeys(t, w, cmd), encoded(t, frame)
		if shown[0] == "PFMERGE a1" { // some servers fail COMMAND GETKEYS for a PFMERGE without a source
			want = []string{"a1"}
		}
		require.ElementsMatch(t, want, keyStrings(cmd.Keys()), shown)
		request, _, err := ParseRequest(frame)
		require.NoError(t, err)
		require.Equal(t, keyStrings(cmd.Keys()), keyStrings(request.Keys()), shown)
		if !testserver.RedisVersion().AtLeast(7, 0) { // 6.2 lists the destination of ZUNIONSTORE last
			want = keyStrings(cmd.Keys())
		}
		if slices.Contains([]string{"PUBLISH", "SPUBLISH", "CLUSTERSCAN"}, cmd.Name()) {
			want = []string{"a1"} // the first argument is not a key, but it selects the slot
		}
		require.Equal(t, append(want, "-")[0], keyOf(cmd), shown)
	}
}

// A node without slots must refuse every command with a key. If the server runs such a command
// anyway, the client has to protect it; see the slotGuard function.
func TestTheServerChecksTheSlotOfEveryUnguardedCommand(t *testing.T) {
	t.Parallel()
	w := testserver.StartRedis(t, testserver.RedisOptions{Args: []string{"--cluster-enabled", "yes"}}).Witness()
	for _, cmd := range sampleCommands(t, start(t, testserver.RedisOptions{})) {
		// Skip MIGRATE too, because the server would connect to the address in its arguments.
		if keyStrings(cmd.Keys()) == nil || slotGuard(cmd) != nil || cmd.Name() == "MIGRATE" {
			continue
		}
		words := strings.Fields(encoded(t, cmd.appendTo(nil))[0])
		_, err := w.Do(words...)
		require.Regexp(t, "^(CLUSTERDOWN|CROSSSLOT)", fmt.Sprint(err), words)
	}
}

func TestKeyHandlesUnusualAndMissingKeys(t *testing.T) {
	big := strings.Repeat("x", command.LargeFrom)
	for name, tc := range map[string]struct {
		cmd  interface{ Key() ([]byte, bool) }
		want string
	}{
		"none":                         {new(Cmd), "-"},
		"name only":                    {Build("GET"), "-"},
		"no name":                      {new(Cmd).ArgInt(5).Arg("k"), "k"},
		"number":                       {NewCmd("GET", 12), "12"},
		"empty":                        {Get(""), ""},
		"any case":                     {NewCmd("gEt", "k"), "k"},
		"large string":                 {Get(big), big},
		"large bytes":                  {NewCmd("GET", []byte(big)), big},
		"large behind a large":         {NewCmd("EVAL", big, 1, big+"k"), big + "k"},
		"large before":                 {NewCmd("EVAL", big, 1, "k", big), "k"},
		"missing behind a count":       {NewCmd("EVAL", "return", 1), "-"},
		"count missing":                {NewCmd("EVAL", "return"), "-"},
		"sub without its key":          {NewCmd("OBJECT", "ENCODING"), "-"},
		"no streams":                   {NewCmd("XREAD", "COUNT", 1), "-"},
		"cut off in an option":         {NewCmd("XREAD", "COUNT"), "-"},
		"nothing behind streams":       {NewCmd("XREAD", "STREAMS"), "-"},
		"large option":                 {NewCmd("XREAD", big, "STREAMS", "s", "0"), "s"},
		"short migrate":                {NewCmd("MIGRATE", "h", 1), "-"},
		"migrate of a large key":       {NewCmd("MIGRATE", "h", 1, big, 0, 5), big},
		"migrate without keys":         {NewCmd("MIGRATE", "h", 1, ""), "-"},
		"migrate cut off":              {NewCmd("MIGRATE", "h", 1, "", 0, 5, "AUTH"), "-"},
		"migrate, nothing behind":      {NewCmd("MIGRATE", "h", 1, "", 0, 5, "KEYS"), "-"},
		"unknown command":              {NewCmd("JSON.SET", "doc", "$", "1"), "doc"},
		"unknown, no arguments":        {NewCmd("MODULE.PING"), "-"},
		"unknown subcommand":           {NewCmd("XGROUP", "NEWER", "s", "g"), "s"},
		"unknown subcommand, no key":   {NewCmd("XGROUP", "NEWER"), "-"},
		"container":                    {NewCmd("CONFIG", "GET", "x"), "-"},
		"transaction":                  {NewTx(Ping(), Get("a"), Get("b")), "a"},
		"transaction of no key":        {NewTx(Ping()), "-"},
		"transaction of nothing":       {NewTx(), "-"},
		"script that is refused whole": {RefusedWhole{NewScript("return 1").EvalSha([]string{"k"}, "v")}, "k"},
		"channel":                      {Publish("c", "m"), "c"},
	} {
		require.Equal(t, tc.want, keyOf(tc.cmd), name)
	}
}

func TestKeyLookupAllocatesNothing(t *testing.T) {
	for _, cmd := range []*Cmd{Get("k"), NewCmd("EVAL", "return", 1, "k"), NewCmd("XREAD", "COUNT", 1, "STREAMS", "s", "0"), NewCmd("JSON.GET", "k"), split("MSETEX 2 a v b w"), split("SORT a STORE b")} {
		frame := cmd.appendTo(nil)
		require.Zero(t, testing.AllocsPerRun(100, func() {
			cmd.lookedUp = false
			_, _ = cmd.Key()
			request, _, _ := ParseRequest(frame)
			n := 0
			for range cmd.Keys() {
				n++
			}
			for range request.Keys() {
				n--
			}
			if _, ok := request.Key(); !ok || n != 0 {
				panic("wrong keys")
			}
		}))
	}
}
