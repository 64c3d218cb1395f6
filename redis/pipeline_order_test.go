package redis

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/scripted"
	"github.com/fdengine/fullduplex/internal/testserver"
)

// parseCmds reads commands that are separated by semicolons.
func parseCmds(pipeline string) (cmds []*Cmd) {
	for line := range strings.SplitSeq(pipeline, ";") {
		cmds = append(cmds, putAll(new(Cmd), strings.Fields(line)))
	}
	return cmds
}

func TestExposedReads(t *testing.T) {
	for pipeline, want := range map[string][]int{
		"GET k; SET k 0":                    {0},
		"LRANGE k 0 9; LTRIM k 10 -1":       {0},
		"MGET a b; GET c; DEL x b":          {0},
		"GET a; GET b; RENAME a b":          {1, 0},
		"GET k; EVAL script 1 other":        {0},
		"GET k; FLUSHDB":                    {0},
		"GET k; MODULE.WRITE other":         {0},
		"DBSIZE; SET k 0":                   {0},
		"SORT_RO k BY w*; SET w1 0":         {0},
		"EVAL_RO script 1 k; SET other 0":   {0},
		"SLOWLOG GET; SLOWLOG RESET":        {0},
		"SCRIPT EXISTS x; SCRIPT LOAD y":    {0},
		"SET k 0; GET k":                    nil,
		"SET k 0; SET k 1":                  nil,
		"GET a; SET b 0; GET b":             nil,
		"GET k; GET k; EVAL_RO script 0":    nil,
		"GET k; PUBLISH k m; SPUBLISH k m":  nil,
		"DBSIZE; SPUBLISH k m":              nil,
		"PING; ECHO k; TIME; FLUSHDB":       nil,
		"GET CONFIG; CONFIG SET timeout 10": nil,
	} {
		cmds := parseCmds(pipeline)
		require.Equal(t, want, exposedReads(cmds), pipeline)
		var encoded []byte
		for _, cmd := range cmds {
			encoded = cmd.appendTo(encoded)
		}
		require.Equal(t, want != nil, OverwritesRead(encoded), pipeline)
	}
}

// replyLoser closes its connection instead of delivering the reply to an armed request.
type replyLoser struct {
	net.Conn
	armed *atomic.Bool
	lose  atomic.Bool
}

func (c *replyLoser) Write(b []byte) (int, error) {
	if strings.Contains(string(b), "lost") && c.armed.Swap(false) {
		c.lose.Store(true)
	}
	return c.Conn.Write(b)
}

func (c *replyLoser) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.lose.Load() {
		return 0, net.ErrClosed
	}
	return n, err
}

func TestReadIsNotReplayedAfterLaterWrite(t *testing.T) {
	t.Parallel()
	var armed atomic.Bool
	s, ctx := start(t, testserver.RedisOptions{}), t.Context()
	c := connect(t, Options{Addr: s.Addr(), DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		return &replyLoser{Conn: conn, armed: &armed}, err
	}})
	require.NoError(t, c.Set(ctx, "{k}lost", "4200"))
	require.NoError(t, c.Set(ctx, "{k}other", "kept"))

	armed.Store(true)
	p := c.Pipeline()
	before, other, set, after := p.Get("{k}lost"), p.Get("{k}other"), p.Set("{k}lost", "0"), p.Get("{k}lost")
	require.ErrorIs(t, p.Exec(ctx), fdengine.ErrMaybeExecuted)
	require.ErrorIs(t, before.Err(), fdengine.ErrMaybeExecuted)
	require.NoError(t, set.Err())
	require.Equal(t, []string{"kept", "0"}, []string{other.Val(), after.Val()})

	// The restriction ends with the pipeline.
	read := Get("{k}lost")
	require.NoError(t, c.DoBatch(ctx, []*Cmd{read, Set("{k}lost", 1)}, nil))
	armed.Store(true)
	require.NoError(t, c.Do(ctx, read))
	require.False(t, armed.Load())
}

func TestRefusedReadFailsIfItsWriteRanFirst(t *testing.T) {
	for name, tc := range map[string]struct {
		refusals  map[string]int // by command
		overtaken bool
	}{
		"only the read is refused":       {map[string]int{"GET": 1}, true},
		"the read is refused more often": {map[string]int{"GET": 2, "SET": 1}, true},
		"both are refused":               {map[string]int{"GET": 1, "SET": 1}, false},
		"only the write is refused":      {map[string]int{"SET": 1}, false},
	} {
		t.Run(name, func(t *testing.T) {
			server := scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
				if tc.refusals[req.Verb()]--; tc.refusals[req.Verb()] >= 0 {
					return scripted.Refuse("TRYAGAIN")
				}
				return scripted.Action{}
			}}
			bubble(t, server, Options{}, func(t *testing.T, r *rig) {
				cmds, errs := parseCmds("GET k; SET k 0"), make([]error, 2)
				err := r.DoBatch(t.Context(), cmds, errs)
				require.NoError(t, errs[1])
				_, read := cmds[0].Text()
				if !tc.overtaken {
					require.NoError(t, err)
					require.NoError(t, read)
					return
				}
				require.ErrorIs(t, err, errOvertaken)
				require.ErrorIs(t, errs[0], errOvertaken)
				require.ErrorIs(t, read, errOvertaken)
			})
		})
	}
}

func TestDoBatchIsNotSentOnlyIfNoCommandWasSent(t *testing.T) {
	t.Parallel()
	for _, replicaReads := range []bool{false, true} {
		s := start(t, testserver.RedisOptions{})
		c := connect(t, Options{Addr: s.Addr(), ReplicaReads: replicaReads})
		cmds, errs := parseCmds("BLPOP k 0; INCR n"), make([]error, 2)
		err := c.DoBatch(t.Context(), cmds, errs)
		require.Equal(t, 1, s.Int("GET", "n"))
		require.ErrorIs(t, err, ErrNotShared)
		require.NotErrorIs(t, err, fdengine.ErrNotSent)
		require.Equal(t, fdengine.MaybeExecuted, fdengine.FateOf(err))
		require.ErrorIs(t, errs[0], fdengine.ErrNotSent)
		require.ErrorIs(t, c.DoBatch(t.Context(), cmds[:1], nil), fdengine.ErrNotSent)
	}
}
