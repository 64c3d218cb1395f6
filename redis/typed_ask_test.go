package redis

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/proto/resp"
)

// replying is a Doer that answers every command with the same frame, or fails.
type replying struct {
	frame string
	err   error
}

func (r replying) Do(_ context.Context, cmd fdengine.Command) error {
	if _, err := cmd.AppendRequest(nil); err != nil || r.err != nil {
		return errors.Join(err, r.err)
	}
	return cmd.DecodeReply(fdengine.Reply{Frame: []byte(r.frame), Sends: 1})
}

func TestAskSendsAndDecodesInOneCall(t *testing.T) {
	ctx := context.Background()
	text, err := Ask(ctx, replying{frame: "$2\r\nhi\r\n"}, Get("k"), (*Cmd).Text)
	require.NoError(t, err)
	require.Equal(t, "hi", text)
	_, err = Ask(ctx, replying{frame: "$-1\r\n"}, Get("k"), (*Cmd).Text)
	require.True(t, err == Nil, "%v", err) // many callers compare with ==, not errors.Is
	_, err = Ask(ctx, replying{frame: "-ERR x\r\n"}, Get("k"), (*Cmd).Text)
	require.Equal(t, "ERR", codeOf(err))
	_, err = Ask(ctx, replying{err: io.EOF}, Get("k"), (*Cmd).Text)
	require.ErrorIs(t, err, io.EOF)
	require.Equal(t, fdengine.MaybeExecuted, fdengine.FateOf(err))
	_, err = Ask(ctx, replying{frame: "+hi\r\n"}, Incr("k"), (*Cmd).Int64)
	require.ErrorAs(t, err, new(*resp.TypeMismatch))
	require.Equal(t, fdengine.Answered, fdengine.FateOf(err), "it has run")
}

// A null reply to SET NX is not a protocol error. It must still be reported, or the caller would
// assume that it holds the lock.
func TestNullReplyToConditionalWriteIsNotSuccess(t *testing.T) {
	ctx := context.Background()
	for _, null := range []string{"$-1\r\n", "_\r\n", "*-1\r\n"} {
		d := replying{frame: null}
		for _, words := range []string{
			"SET k v NX", "set k v xx", "SET k v EX 5 NX", "SET k v IFEQ GET", "SET k GET NX", "XADD s NOMKSTREAM * f v", "ZADD z NX INCR 1 m",
		} {
			err := d.Do(ctx, split(words))
			require.True(t, err == Nil, "%s: %v", words, err)
			require.Equal(t, fdengine.Answered, fdengine.FateOf(err))
			did, err := Ask(ctx, d, split(words), (*Cmd).Bool)
			require.NoError(t, err)
			require.False(t, did, words)
			_, err = Ask(ctx, d, split(words), (*Cmd).Text)
			require.Equal(t, Nil, err, words)
		}
		for _, words := range []string{"SET k v NX GET", "SET k v EX 5 GET", "GET k", "LPOP l"} {
			require.NoError(t, d.Do(ctx, split(words)), words)
			_, err := Ask(ctx, d, split(words), (*Cmd).Bool)
			require.Equal(t, Nil, err, words)
		}
	}
	did, err := Ask(ctx, replying{frame: ok}, SetEX("lock", "me", time.Second).Arg("NX"), (*Cmd).Bool)
	require.NoError(t, err)
	require.True(t, did)
}

type level int

func (l *level) ScanRedis(s string) error {
	if s != "high" {
		return errors.New("no level")
	}
	*l = 9
	return nil
}

type account struct {
	Name    string        `redis:"name"`
	Age     uint8         `redis:"age,omitempty"`
	Score   float64       `redis:"score"`
	Admin   bool          `redis:"admin"`
	Key     []byte        `redis:"key"`
	Since   time.Time     `redis:"since"`
	Limit   time.Duration `redis:"limit"`
	Parent  *int64        `redis:"parent"`
	Level   level         `redis:"-"`
	Comment string
}

func TestStructRoundTripsThroughHash(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	for _, protocol := range []int{2, 3} {
		c, err := New(Options{Addr: s.Addr(), Protocol: protocol})
		require.NoError(t, err)
		ctx := context.Background()
		parent := int64(-7)
		want := account{Name: "Ann", Score: 1234567, Admin: true, Key: []byte("\x00\r\n"), Since: time.Unix(1e9, 5).UTC(), Limit: time.Minute, Parent: &parent}
		require.NoError(t, c.Do(ctx, Del("a")))
		require.NoError(t, c.Do(ctx, HSet("a", want)))
		got, err := Ask(ctx, c, HGetAll("a"), Struct[account])
		require.NoError(t, err)
		require.Equal(t, want, got)
		m, err := Ask(ctx, c, HGetAll("a"), (*Cmd).StringMap)
		require.NoError(t, err)
		require.Equal(t, map[string]string{"name": "Ann", "score": "1234567", "admin": "1", "key": "\x00\r\n",
			"since": "2001-09-09T01:46:40.000000005Z", "limit": "60000000000", "parent": "-7"}, m)
		_, err = Ask(ctx, c, HGetAll("nobody"), Struct[account])
		require.Equal(t, Nil, err)
		m, err = Ask(ctx, c, HGetAll("nobody"), (*Cmd).StringMap)
		require.NoError(t, err)
		require.Empty(t, m)
		require.NoError(t, c.Close())
		<-c.Done()
	}
}

func TestStructDecodeErrorNamesFieldAndValue(t *testing.T) {
	hash := func(field, value string) *Cmd { return answered(t, "*2\r\n+"+field+"\r\n+"+value+"\r\n") }
	_, err := Struct[account](hash("age", "300"))
	require.EqualError(t, err, `redis: field age of the hash is "300", which is no uint8: value out of range`)
	_, err = Struct[account](hash("since", "yesterday"))
	require.ErrorContains(t, err, `field since of the hash is "yesterday", which is no time.Time`)
	_, err = Struct[int](hash("a", "b"))
	require.EqualError(t, err, "redis: int is no struct")
	_, err = Struct[struct {
		a string `redis:"a"`
	}](hash("a", "b"))
	require.ErrorContains(t, err, "must be exported")
	_, err = Struct[struct {
		A []string `redis:"a"`
	}](hash("a", "b"))
	require.ErrorContains(t, err, "field a")
	v, err := Struct[struct {
		L *level `redis:"l"`
	}](hash("l", "high"))
	require.NoError(t, err)
	require.EqualValues(t, 9, *v.L)
}

func TestFieldsAreGivenAsPairsMapsSlicesAndStructs(t *testing.T) {
	var fromJSON map[string]any
	require.NoError(t, json.Unmarshal([]byte(`{"b": 1234567, "a": "x", "c": true}`), &fromJSON))
	for want, cmd := range map[string]*Cmd{
		"HSET h a 1 b 2.5 c x":     HSet("h", "a", 1, "b", 2.5, "c", []byte("x")),
		"HSET h a x b 1234567 c 1": HSet("h", fromJSON),
		"XADD s * a 1 b 2":         XAdd("s", "*", map[string]int{"b": 2, "a": 1}),
		"XADD s * b 2 a 1":         XAdd("s", "*", []string{"b", "2", "a", "1"}),
		"HSET h n 0": HSet("h", &struct {
			N int  `redis:"n"`
			O int  `redis:"o,omitempty"`
			P *int `redis:"p"`
		}{}),
		"XADD s MAXLEN ~ 1000 * f v": NewCmd("XADD", "s", "MAXLEN", "~", 1000, "*").Fields("f", "v"),
	} {
		got, err := cmd.AppendRequest(nil)
		require.NoError(t, err)
		require.Equal(t, []string{want}, encoded(t, got))
	}
	for want, cmd := range map[string]*Cmd{
		"redis: HSET: field age: nil cannot be sent":                               HSet("h", "name", "x", "age", nil),
		"redis: HSET: 3 fields and values, the last field has no value":            HSet("h", "name", "x", "age"),
		"redis: HSET: 1 fields and values, the last field has no value":            HSet("h", []byte("name")),
		"redis: XADD: no field was given":                                          XAdd("s", "*", map[string]string{}),
		"redis: a time to live of -1s, it must be above 0; Set stores without one": SetEX("k", "v", -time.Second),
	} {
		_, err := cmd.AppendRequest(nil)
		require.EqualError(t, err, want)
	}
}

func TestScanIterYieldsAllMatchesAndStopsAtError(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c, err := New(Options{Addr: s.Addr()})
	require.NoError(t, err)
	ctx := context.Background()
	sets := []*Cmd{Set("other", "x")}
	for i := range 3000 {
		sets = append(sets, Set(fmt.Sprint("k", i), i))
	}
	require.NoError(t, c.DoBatch(ctx, sets, nil))
	seen := map[string]bool{}
	for key, err := range c.ScanIter(ctx, ScanArgs{Match: "k*"}) {
		require.NoError(t, err)
		seen[key] = true
	}
	require.Len(t, seen, 3000)
	require.False(t, seen["other"])
	for range c.ScanIter(ctx, ScanArgs{Match: "k*"}) {
		break
	}
	require.NoError(t, c.Close())
	<-c.Done()
	n := 0
	for key, err := range c.ScanIter(ctx, ScanArgs{Match: "k*"}) {
		n++
		require.Empty(t, key)
		require.ErrorIs(t, err, fdengine.ErrClosed)
	}
	require.Equal(t, 1, n)
}
