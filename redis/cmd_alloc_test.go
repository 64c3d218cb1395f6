package redis

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
)

// builders maps the words of a request to a function that builds it. K stands for k and V for v.
func builders(k, v string) map[string]func() *Cmd {
	b := []byte(v)
	script := NewScript("s")
	keys := []string{k}
	pair, all := []any{"f", v}, []any{"APPEND", k, v}
	return map[string]func() *Cmd{
		"PING":                      Ping,
		"ECHO V":                    func() *Cmd { return Echo(v) },
		"GET K":                     func() *Cmd { return Get(k) },
		"SET K V":                   func() *Cmd { return Set(k, v) },
		"SET K V PX 1000":           func() *Cmd { return SetEX(k, b, time.Second) },
		"INCRBY K -9000000000":      func() *Cmd { return IncrBy(k, -9e9) },
		"DEL K K":                   func() *Cmd { return Del(k, k) },
		"LPUSH K V":                 func() *Cmd { return LPush(k, b) },
		"SADD K 1.5 2":              func() *Cmd { return SAdd(k, 1.5, 2) },
		"RPUSH K a V b":             func() *Cmd { return RPush(k, "a", v, "b") },
		"HSET K f V":                func() *Cmd { return HSet(k, pair...) },
		"XADD K * f V":              func() *Cmd { return XAdd(k, "*", pair...) },
		"PUBLISH K V":               func() *Cmd { return Publish(k, v) },
		"XREAD COUNT 1 STREAMS K 0": func() *Cmd { return XRead(k, "0", 1, 0) },
		"XCLAIM K g c 1000 1-1 1-2": func() *Cmd { return XClaim(k, "g", "c", time.Second, "1-1", "1-2") },
		"EVAL s 1 K f V":            func() *Cmd { return script.Eval(keys, pair...) },
		"APPEND K V":                func() *Cmd { return NewCmd(all...) },
		"XREADGROUP GROUP g c COUNT 1 BLOCK 1000 STREAMS K >": func() *Cmd { return XReadGroup("g", "c", k, ">", 1, time.Second) },
	}
}

func TestBuildersEncodeEverySize(t *testing.T) {
	for size := 0; size < 40<<10; size += 1 + size/8 {
		k, v := strings.Repeat("k", size%300), strings.Repeat("v", size)
		for request, build := range builders(k, v) {
			want := new(Cmd)
			for word := range strings.FieldsSeq(request) {
				if text, ok := map[string]string{"K": k, "V": v}[word]; ok {
					word = text
				}
				want.Arg(word)
			}
			got := build()
			require.Equal(t, want.appendTo(nil), got.appendTo(nil), request)
			require.Same(t, want.tableEntry(), got.tableEntry(), request)
			require.Equal(t, want.Args(v, "NX").appendTo(nil), got.Args(v, "NX").appendTo(nil), request)
			require.Same(t, want.tableEntry(), got.tableEntry(), request)
		}
	}
}

func TestBuildersAllocateOnce(t *testing.T) {
	for _, size := range []int{1, 60, 256, 1024} {
		for request, build := range builders("jobs:mail:0123456789-0123456789", strings.Repeat("v", size)) {
			require.Equal(t, 1.0, testing.AllocsPerRun(100, func() { build().clearReply() }), "%s, %d bytes", request, size)
		}
	}
}

func TestSubmitAllAllocatesNothingPerCommand(t *testing.T) {
	if testing.Short() || raceEnabled() {
		t.Skip("sends many commands, and the race detector makes sync.Pool forget")
	}
	c, cmds := nullServerClient(t), make([]*Cmd, 20000)
	for i := range cmds {
		cmds[i] = Set("key", "value")
	}
	allocs := testing.AllocsPerRun(10, func() {
		for _, err := range fdengine.SubmitAll(bg, c, slices.Values(cmds)) {
			if err != nil {
				t.Fatal(err)
			}
		}
	})
	require.Less(t, allocs/float64(len(cmds)), 0.1)
}
