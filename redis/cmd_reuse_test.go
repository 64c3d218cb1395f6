package redis

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/reuse"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

// No argument is read after the call that took it has returned. That includes a string, which can
// alias a buffer that its owner reuses.
func TestStringsMayBeOverwrittenAfterTheCall(t *testing.T) {
	c := connect(t, Options{Addr: start(t, testserver.RedisOptions{}).Addr()})
	// Each entry point appends v to the list at key, and returns a function that waits for that.
	entryPoints := map[string]func(t *testing.T, key, v string) (wait func() error){
		"Fire": func(t *testing.T, key, v string) func() error {
			require.NoError(t, c.Fire(RPush(key, v)))
			return func() error { return c.Ping(bg) }
		},
		"Submit": func(t *testing.T, key, v string) func() error {
			done := newOutcome()
			require.NoError(t, c.Submit(bg, NewCmd("RPUSH", key, v), done))
			return func() error { return c.Ping(bg) }
		},
		"builder": func(_ *testing.T, key, v string) func() error {
			cmd := Build("RPUSH").Arg(key).Arg(v)
			return func() error { return c.Do(bg, cmd) }
		},
		"Exec": func(_ *testing.T, key, v string) func() error {
			p := c.Pipeline()
			p.RPush(key, v)
			return func() error { return p.Exec(bg) }
		},
		"transaction": func(_ *testing.T, key, v string) func() error {
			p := c.TxPipeline()
			p.RPush(key, v)
			return func() error { return p.Exec(bg) }
		},
		"Start": func(_ *testing.T, key, v string) func() error {
			p := c.Pipeline()
			p.RPush(key, v)
			return p.Start(bg).Wait
		},
	}
	for name, send := range entryPoints {
		for _, size := range []int{referenceFrom - 1, referenceFrom, 1000, command.LargeFrom, largeEncoded + 1, 300 << 10} {
			t.Run(fmt.Sprint(name, "/", size), func(t *testing.T) {
				var waits []func() error
				buffer := make([]byte, size)
				for i := range sized(3, 20) {
					copy(buffer, bytes.Repeat([]byte{'a' + byte(i)}, size))
					waits = append(waits, send(t, t.Name(), unsafe.String(&buffer[0], size)))
				}
				reuse.Overwrite(buffer)
				for _, wait := range waits {
					require.NoError(t, wait())
				}
				stored, err := c.LRange(bg, t.Name(), 0, -1)
				require.NoError(t, err)
				require.Len(t, stored, len(waits))
				for i, v := range stored {
					require.Equal(t, size, strings.Count(v, string('a'+rune(i))), "value %d", i)
				}
			})
		}
	}
}

// reusable returns a string that aliases a buffer, and a function that overwrites that buffer.
func reusable(s string) (alias string, overwrite func()) {
	buffer := []byte(s)
	return unsafe.String(&buffer[0], len(buffer)), func() { reuse.Overwrite(buffer) }
}

// The first dial is held up until the arguments are overwritten, so no command is written earlier.
// A pipeline must therefore fit in one part: Start waits for the replies to all but the last.
func TestArgumentsMayBeOverwrittenBeforeTheWrite(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	script := NewScript("return redis.call('RPUSH', KEYS[1], unpack(ARGV))")
	// Each entry point appends v, "-", b and v to the list at key.
	push := func(key, v string, b []byte) *Cmd { return NewCmd("RPUSH", key, v, "-", b, v) }
	queue := func(p *Pipeline, key, v string, b []byte) error {
		p.RPush(key, v, "-")
		p.RPushBytes(key, b)
		p.Do("RPUSH", key, v)
		if 3*(len(key)+len(v)) >= attempt.PartBytes {
			return errors.New("the pipeline is too large: Start would wait for the dial that the test holds up")
		}
		p.Start(bg)
		return nil
	}
	entryPoints := map[string]func(c *Client, key, v string, b []byte) error{
		"Fire":      func(c *Client, key, v string, b []byte) error { return c.Fire(push(key, v, b)) },
		"TrySubmit": func(c *Client, key, v string, b []byte) error { return c.TrySubmit(push(key, v, b), newOutcome()) },
		"Tx": func(c *Client, key, v string, b []byte) error {
			return c.Submit(bg, NewTx(push(key, v, b)), newOutcome())
		},
		"script": func(c *Client, key, v string, b []byte) error {
			return c.Submit(bg, script.Eval([]string{key}, v, "-", b, v), newOutcome())
		},
		"Stream": func(c *Client, key, v string, b []byte) error {
			return c.Stream().Submit(bg, push(key, v, b), newOutcome())
		},
		"Pipeline":   func(c *Client, key, v string, b []byte) error { return queue(c.Pipeline(), key, v, b) },
		"TxPipeline": func(c *Client, key, v string, b []byte) error { return queue(c.TxPipeline(), key, v, b) },
	}
	if onCluster(t) { // these wait for the slot map
		delete(entryPoints, "Stream")
		delete(entryPoints, "Pipeline")
	}
	for name, send := range entryPoints {
		for _, size := range []int{10, referenceFrom, spillFrom, command.LargeFrom, largeEncoded, 300 << 10} {
			for _, prefix := range []string{"", "rewritten:"} {
				overwritten := make(chan struct{})
				c := connect(t, Options{Addr: s.Addr(), OnConnect: func(context.Context, *Conn) error {
					<-overwritten
					return nil
				}})
				if prefix != "" {
					c = c.WithInterceptors(Interceptor{Key: func(_ context.Context, key string) string { return prefix + key }})
				}
				wantKey, want := name+strings.Repeat("k", size), strings.Repeat("v", size)
				key, overwriteKey := reusable(wantKey)
				v, overwriteValue := reusable(want)
				b := []byte(want)
				require.NoError(t, send(c, key, v, b))
				overwriteKey()
				overwriteValue()
				reuse.Overwrite(b)
				close(overwritten)
				report, err := c.Shutdown(bg)
				require.NoError(t, err)
				require.Equal(t, fdengine.Report{Answered: report.Answered}, report)
				stored, err := s.Do("LRANGE", prefix+wantKey, "0", "-1")
				require.NoError(t, err)
				require.True(t, slices.Equal(stored.([]any), []any{want, "-", want, want}), "%s, %d bytes, %q", name, size, prefix)
			}
		}
	}
}

func TestSubscriptionCopiesItsNames(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	name, overwrite := reusable("news")
	sub, err := connect(t, Options{Addr: s.Addr()}).Subscribe(bg, name)
	require.NoError(t, err)
	overwrite()
	s.Text("CLIENT", "KILL", "TYPE", "pubsub")
	ctx, cancel := context.WithTimeout(bg, time.Minute)
	defer cancel()
	m, err := sub.Receive(ctx)
	require.NoError(t, err)
	require.NotNil(t, m.Missed)
	require.Equal(t, 1, s.Int("PUBLISH", "news", "after the reconnect"))
}

func TestIteratorsScriptsAndConsumersCopyTheirStrings(t *testing.T) {
	s, c := withJobs(t, 1)
	s.Text("SADD", "set", "set")
	name, overwriteName := reusable("set")
	source, overwriteSource := reusable("return 7")
	stream, overwriteStream := reusable("jobs")
	members, keys := c.SScanIter(bg, name, ScanArgs{Match: name}), c.ScanIter(bg, ScanArgs{Type: name})
	matches, script := Typed(c).ScanIter(bg, ScanArgs{Match: name}), NewScript(source)
	consumer := consume(t, c, "me", func(o *StreamOptions) { o.Stream = stream })
	overwriteName()
	overwriteSource()
	overwriteStream()
	for _, all := range []iter.Seq2[string, error]{members, keys, matches} {
		require.Equal(t, map[string]error{"set": nil}, maps.Collect(all))
	}
	_, err := c.RunScript(bg, script, nil)
	require.NoError(t, err)
	require.Equal(t, "0", reserveJob(t, consumer).Fields["n"])
}

func BenchmarkPipelineValues(b *testing.B) {
	c := connect(b, Options{Addr: testserver.StartRedis(b, testserver.RedisOptions{}).Addr()})
	for _, form := range []string{"encoded", "intercepted"} {
		for _, size := range []int{100, 1 << 10, 16 << 10, 256 << 10, 4 << 20} {
			b.Run(fmt.Sprint(form, "/", size), func(b *testing.B) {
				p, value := c.Pipeline(), strings.Repeat("v", size)
				if form == "intercepted" {
					p = c.WithInterceptors(Interceptor{}).Pipeline()
				}
				commands := min(100, 16<<20/size)
				b.ReportAllocs()
				b.SetBytes(int64(commands * size))
				for b.Loop() {
					for range commands {
						p.Set("key", value)
					}
					require.NoError(b, p.Exec(bg))
				}
			})
		}
	}
}
