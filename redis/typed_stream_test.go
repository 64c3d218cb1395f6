package redis

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/proto/resp"
)

func TestStreamEntriesDecodeInRESP2AndRESP3(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	for name, version := range map[string]int{"RESP2": 2, "RESP3": 3} {
		t.Run(name, func(t *testing.T) {
			s.Text("FLUSHALL")
			c := connect(t, Options{Addr: s.Addr(), Protocol: version})
			one := StreamEntry{ID: "1-0", Fields: map[string]string{"a": "1", "b": "2"}}
			two := StreamEntry{ID: "2-0", Fields: map[string]string{"a": "3"}}
			do(t, c, XAdd("s", "1-0", "a", "1", "b", "2"))
			do(t, c, XAdd("s", "2-0", "a", "3"))
			do(t, c, XAdd("{s}other", "1-0", "a", "1", "b", "2"))
			do(t, c, NewCmd("XGROUP", "CREATE", "s", "g", "0"))

			entries, err := do(t, c, XRange("s", "-", "+").Arg("COUNT").ArgInt(5)).Entries()
			require.NoError(t, err)
			require.Equal(t, []StreamEntry{one, two}, entries)
			entries, err = do(t, c, XRevRange("s", "+", "-")).Entries()
			require.NoError(t, err)
			require.Equal(t, []StreamEntry{two, one}, entries)
			entries, err = do(t, c, XRange("missing", "-", "+")).Entries()
			require.NoError(t, err)
			require.Empty(t, entries)

			streams, err := do(t, c, NewCmd("XREAD", "STREAMS", "s", "{s}other", "1-0", "0")).StreamEntries()
			require.NoError(t, err)
			require.Equal(t, map[string][]StreamEntry{"s": {two}, "{s}other": {one}}, streams)
			_, err = do(t, c, XRead("s", "2-0", 5, 0)).StreamEntries()
			require.ErrorIs(t, err, Nil)
			wait := XRead("s", "$", 5, time.Microsecond)
			require.ErrorIs(t, c.Do(context.Background(), wait), ErrNotShared)
			require.NoError(t, c.Blocking(context.Background(), wait))
			_, err = wait.StreamEntries()
			require.ErrorIs(t, err, Nil)

			streams, err = do(t, c, XReadGroup("g", "me", "s", ">", 5, 0)).StreamEntries()
			require.NoError(t, err)
			require.Equal(t, map[string][]StreamEntry{"s": {one, two}}, streams)
			do(t, c, NewCmd("XDEL", "s", "1-0"))
			streams, err = do(t, c, XReadGroup("g", "me", "s", "0", 5, 0)).StreamEntries()
			require.NoError(t, err)
			require.Equal(t, map[string][]StreamEntry{"s": {{ID: "1-0"}, two}}, streams, "deleted while it was pending")

			entries, err = do(t, c, XClaim("s", "g", "you", 0, "2-0")).Entries()
			require.NoError(t, err)
			require.Equal(t, []StreamEntry{two}, entries)
			next, entries, err := do(t, c, XAutoClaim("s", "g", "me", 0, "2-0")).Claimed()
			require.NoError(t, err)
			require.Equal(t, "0-0", next)
			require.Equal(t, []StreamEntry{two}, entries)
			_, entries, err = do(t, c, XAutoClaim("s", "g", "me", 0, "2-0").Arg("JUSTID")).Claimed()
			require.NoError(t, err)
			require.Equal(t, []StreamEntry{{ID: "2-0"}}, entries)
			n, err := do(t, c, XAck("s", "g", "2-0", "3-0")).Int64()
			require.NoError(t, err)
			require.EqualValues(t, 1, n)
		})
	}
}

func TestStreamDecodersRejectOtherReplyShapes(t *testing.T) {
	entries := func(c *Cmd) error { _, err := c.Entries(); return err }
	streams := func(c *Cmd) error { _, err := c.StreamEntries(); return err }
	claimed := func(c *Cmd) error { _, _, err := c.Claimed(); return err }
	for frame, read := range map[string]func(*Cmd) error{
		":1\r\n":                        entries,
		"*1\r\n*1\r\n$1\r\na\r\n":       entries,
		"+OK\r\n":                       streams,
		"*1\r\n$1\r\na\r\n":             streams,
		"*1\r\n*2\r\n$1\r\na\r\n:1\r\n": streams,
		"%1\r\n$1\r\na\r\n:1\r\n":       streams,
		"*1\r\n*0\r\n":                  claimed,
		"*0\r\n":                        claimed,
	} {
		require.Error(t, read(answered(t, frame)), "%q", frame)
	}
	got, err := answered(t, "*2\r\n*-1\r\n*2\r\n$3\r\n1-0\r\n*-1\r\n").Entries()
	require.NoError(t, err)
	require.Equal(t, []StreamEntry{{}, {ID: "1-0"}}, got, "as redis 6 tells of deleted entries")
	require.ErrorAs(t, entries(answered(t, ok)), new(*resp.TypeMismatch))
}

func TestXReadGroupWithClaimParses(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{Binary: testserver.ChooseRedis(t, testserver.Version{Major: 8, Minor: 4})})
	s.Text("XADD", "s", "1-0", "a", "1")
	s.Text("XADD", "s", "2-0", "a", "2")
	want := []StreamEntry{{"1-0", map[string]string{"a": "1"}}, {"2-0", map[string]string{"a": "2"}}}
	for protocol, group := range map[int]string{2: "two", 3: "three"} {
		s.Text("XGROUP", "CREATE", "s", group, "0")
		s.Text("XREADGROUP", "GROUP", group, "other", "COUNT", "1", "STREAMS", "s", ">")
		s.Text("XCLAIM", "s", group, "other", "0", "1-0", "IDLE", "5000", "RETRYCOUNT", "3")
		cmd := do(t, connect(t, Options{Addr: s.Addr(), Protocol: protocol}), split("XREADGROUP GROUP "+group+" me CLAIM 1000 STREAMS s >"))
		streams, err := cmd.StreamEntries()
		require.NoError(t, err)
		require.Equal(t, want, streams["s"])
		history, err := cmd.StreamDeliveries()
		require.NoError(t, err)
		require.GreaterOrEqual(t, history["s"][0].Idle, 5*time.Second)
		require.EqualValues(t, 3, history["s"][0].Deliveries)
		require.Equal(t, StreamDelivery{StreamEntry: want[1]}, history["s"][1])
	}
}
