package fdengine_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/reuse"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// ownBufferCmd is a command whose AppendRequest returns its own buffer instead of appending to dst.
type ownBufferCmd struct {
	*scripted.Cmd
	req []byte
}

func (o *ownBufferCmd) AppendRequest([]byte) ([]byte, error) { return o.req, nil }

func TestEncoderOwnedBufferIsNotModified(t *testing.T) {
	for _, size := range []int{10, 1000, 32 << 10, 100_000} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			bubble(t, setup{}, func(t *testing.T, r *rig) {
				own := &ownBufferCmd{Cmd: scripted.Echo("own")}
				own.req = append(make([]byte, 0, 2*size), scripted.AppendRequest(nil, "ECHO", "own", string(bytes.Repeat([]byte("o"), size)))...)
				before := bytes.Clone(own.req[:cap(own.req)])
				for i := range tally.Count(7, 20) {
					require.NoError(t, r.Do(bg, own))
					for j := range 1 + i%3 {
						other := scripted.Echo(fmt.Sprintf("other%d-%d", i, j))
						other.Args = []string{strings.Repeat("x", size-i%7)}
						require.NoError(t, r.Do(bg, other))
					}
					require.Equal(t, before, own.req[:cap(own.req)])
				}
				require.NoError(t, r.DoBatch(bg, []fdengine.Command{own, scripted.Echo("b"), own, scripted.Echo("c")}, nil))
				require.Equal(t, before, own.req[:cap(own.req)])
			})
		})
	}
}

// After a canceled Do returns, the caller may reuse its buffer, even if the request is still being
// written.
func TestBufferReuseAfterCancelIsSafe(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{WriteTimeout: -1, ReadTimeout: -1}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		r.server.FreezeReads(true)
		body := strings.Repeat("x", 1<<20)
		own := &ownBufferCmd{Cmd: scripted.Echo("own"), req: scripted.AppendRequest(nil, "ECHO", "own", body)}
		ctx, cancel := context.WithTimeout(bg, time.Second)
		defer cancel()
		failsAs(t, r.Do(ctx, own), carry.MaybeExecuted, context.DeadlineExceeded)
		reuse.Overwrite(own.req)
		r.server.FreezeReads(false)
		require.NoError(t, r.Do(bg, scripted.Echo("after")))
		require.Equal(t, 1, r.server.Executions("own"))
		require.True(t, r.server.Requests(0)[2].Args[2] == body)
	})
}

// headroom is a command whose AppendRequest returns a slice that starts 32 bytes after the end of
// dst.
type headroom struct{ *scripted.Cmd }

func (h headroom) AppendRequest(dst []byte) ([]byte, error) {
	n := len(dst)
	enc, err := h.Cmd.AppendRequest(append(dst, make([]byte, 32)...))
	return enc[n+32:], err
}

func TestRequestAtBufferOffsetIsSentWhole(t *testing.T) {
	for _, size := range []int{100, 40 << 10} {
		bubble(t, setup{}, func(t *testing.T, r *rig) {
			var all []fdengine.Command
			for i := range 40 {
				c := scripted.Echo(fmt.Sprintf("h%d-%d", size, i))
				c.Args = []string{strings.Repeat("x", size)}
				require.NoError(t, r.Do(bg, headroom{c}))
				require.Equal(t, c.Token, c.Reply)
				b := scripted.Echo(fmt.Sprintf("b%d-%d", size, i))
				b.Args = c.Args
				all = append(all, headroom{b})
			}
			require.NoError(t, r.DoBatch(bg, all, nil))
			require.Equal(t, 1, r.server.Conns())
		})
	}
}

func TestLargeRequestsAreReplayedIntact(t *testing.T) {
	var seen, wrong int
	load := func(token string, size int) string { return strings.Repeat(token+".", size/(len(token)+1)) }
	script := func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		if req.Token() == "PING" || len(req.Args) < 3 {
			return scripted.Action{}
		}
		var size int
		_, err := fmt.Sscanf(req.Token(), "t%d-", &size)
		if err != nil || req.Args[2] != load(req.Token(), size) {
			wrong++
		}
		seen++
		if seen%7 == 0 {
			return scripted.DropAfter()
		}
		return scripted.Action{}
	}
	bubble(t, setup{Server: scripted.Options{Script: script}}, func(t *testing.T, r *rig) {
		for round := range 6 {
			both := &outcomes{}
			var cmds []*scripted.Cmd
			for i := range 12 {
				size := 32<<10 + 3000*(i%5)
				c := scripted.ReplayEcho(fmt.Sprintf("t%d-%d-%d", size, round, i))
				c.Args = []string{load(c.Token, size)}
				c.Traits.Budget = 100
				cmds = append(cmds, c)
			}
			submitAll(t, r, both, cmds...)
			for _, c := range cmds[:2] {
				small := scripted.ReplayEcho("s" + c.Token)
				small.Traits.Budget = 100
				require.NoError(t, r.Do(bg, small))
			}
			synctest.Wait()
			for both.count() < len(cmds) {
				time.Sleep(10 * time.Millisecond)
			}
		}
	})
	require.Greater(t, seen, 6*12, "some were sent again")
	require.Zero(t, wrong)
}

func TestRequestIsCopiedBeforeSubmitReturns(t *testing.T) {
	for _, size := range []int{100, 64 << 10} {
		s := script{"k": first(1, scripted.DropAfter())}
		bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
			body := []byte(strings.Repeat("v", size))
			c := &sliceCmd{body: body}
			oc := &outcomes{}
			require.NoError(t, r.Submit(bg, c, oc))
			for i := range body {
				body[i] = 0xff
			}
			others := echoes("o", 32, carry.Replay) // these reuse the pooled encode buffers
			submitAll(t, r, oc, others...)
			pass(2 * time.Second)
			ok(t, oc, others...)
			for i := range 2 {
				for _, req := range r.server.Requests(i) {
					if req.Token() == "k" {
						require.Equal(t, strings.Repeat("v", size), req.Args[2])
					}
				}
			}
			require.Equal(t, 2, r.server.Executions("k"))
			require.Equal(t, 1, c.encodes)
		})
	}
}

// sliceCmd sends a byte slice that its caller may change later.
type sliceCmd struct {
	body    []byte
	encodes int
}

func (c *sliceCmd) Spec() fdengine.Spec { return fdengine.Spec{Class: carry.Replay} }

func (c *sliceCmd) AppendRequest(dst []byte) ([]byte, error) {
	c.encodes++
	return scripted.AppendRequest(dst, "SET", "k", string(c.body)), nil
}

func (c *sliceCmd) DecodeReply(fdengine.Reply) error { return nil }

func TestLargeRequestsAndRepliesDoNotDeadlock(t *testing.T) {
	for name, buffer := range map[string]int{"none": -1, "tiny": 7, "8 KiB": 8 << 10} {
		t.Run(name, func(t *testing.T) {
			size := 256 << 10
			if buffer == 7 {
				size = 8 << 10
			}
			big := strings.Repeat("x", size)
			s := scripted.Options{ReadAhead: -1, Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
				if strings.HasPrefix(req.Token(), "get") {
					return scripted.Reply(string(scripted.AppendBulk(nil, big)))
				}
				return scripted.Action{}
			}}
			dial := func(_ int, c, _ *memnet.Conn) error {
				c.In().SetBuffer(buffer)
				c.Out().SetBuffer(buffer)
				return nil
			}
			bubble(t, setup{Server: s, OnDial: dial}, func(t *testing.T, r *rig) {
				oc := &outcomes{}
				var cs []*scripted.Cmd
				for i := range tally.Count(2, 4) {
					cs = append(cs, scripted.Echo("get"+itoa(i)), &scripted.Cmd{Token: "set" + itoa(i), Args: []string{big}})
				}
				cs = append(cs, echoes("e", 100, carry.NoRetry)...)
				submitAll(t, r, oc, cs...)
				pass(time.Second)
				for _, c := range cs {
					require.NoError(t, settledOf(t, oc, c), c.Token)
					require.Equal(t, 1, r.server.Executions(c.Token))
				}
				require.Equal(t, 1, r.server.Conns())
				require.Zero(t, r.Stats().Cuts)
			})
		})
	}
}

// Large requests are combined into writes of up to 256 KiB, which is cheaper than one write each.
func TestLargeRequestsShareWrites(t *testing.T) {
	for _, c := range []struct{ size, writes int }{{20 << 10, 2}, {40 << 10, 4}, {64 << 10, 8}, {300 << 10, 24}} {
		obs := &events{}
		bubble(t, setup{NoStart: true, Engine: fdengine.Options{Observer: obs}}, func(t *testing.T, r *rig) {
			oc := &outcomes{}
			var cs []*scripted.Cmd
			for i := range 24 {
				cs = append(cs, &scripted.Cmd{Token: fmt.Sprint(i), Args: []string{strings.Repeat("x", c.size)}})
			}
			submitAll(t, r, oc, cs...)
			synctest.Wait()
			r.listen()
			pass(3 * time.Second)
			require.Equal(t, len(cs), oc.count())
			writes := obs.of(fdengine.EventWrote)
			require.Len(t, writes, c.writes, "%d bytes each", c.size)
			for _, ev := range writes {
				require.True(t, ev.Bytes <= 256<<10 || ev.Commands == 1, "%d commands of %d bytes", ev.Commands, ev.Bytes)
			}
		})
	}
}

// ownBufferErrCmd is a command whose AppendRequest returns an error together with an empty slice of
// its own buffer.
type ownBufferErrCmd struct{ own []byte }

func (l *ownBufferErrCmd) AppendRequest([]byte) ([]byte, error) {
	return l.own[:0], errors.New("cannot")
}
func (l *ownBufferErrCmd) DecodeReply(fdengine.Reply) error { return nil }

// The engine must not keep a buffer returned by a failed AppendRequest and encode other requests
// into it.
func TestFailedEncoderBufferIsNotReused(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		l := &ownBufferErrCmd{own: []byte("mine mine mine")}
		for i := range 20 {
			require.Error(t, r.Do(bg, l))
			require.NoError(t, r.Do(bg, scripted.Echo(fmt.Sprint(i))))
		}
		require.Equal(t, "mine mine mine", string(l.own))
	})
}
