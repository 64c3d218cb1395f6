package fdengine_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// pipelineOf sends cmds as p, and returns their results.
func (r *rig) pipelineOf(p *attempt.Pipeline, cmds ...fdengine.Command) []error {
	if p.Context == nil {
		p.Context = bg
	}

	errs := make([]error, len(cmds))
	_ = r.DoBatch(p, cmds, errs)
	return errs
}

// startPipeline runs pipelineOf on another goroutine, and returns once that has finished or is blocked.
func (r *rig) startPipeline(p *attempt.Pipeline, cmds ...fdengine.Command) <-chan []error {
	results := make(chan []error, 1)
	go func() { results <- r.pipelineOf(p, cmds...) }()
	synctest.Wait()
	return results
}

// replayEchoes returns an idempotent command for each word of tokens.
func replayEchoes(tokens string) (cmds []fdengine.Command) {
	for token := range strings.FieldsSeq(tokens) {
		cmds = append(cmds, scripted.ReplayEcho(token))
	}
	return cmds
}

// resendOfNew returns a resend of n commands that no engine has accepted before.
func resendOfNew(n int, needRoom bool) *attempt.Pipeline {
	p := &attempt.Pipeline{Resend: true}
	for range n {
		p.Each = append(p.Each, attempt.State{NeedsRoom: needRoom})
	}
	return p
}

// asReturned requires that the engine has handed a command back with err.
func asReturned(t *testing.T, err error) *returned {
	t.Helper()
	require.IsType(t, new(returned), err)
	return err.(*returned)
}

// busyAtFirst is a server that refuses the first send of each token with BUSY.
func busyAtFirst(tokens string) scripted.Options {
	actions := map[string]scripted.Action{}
	for token := range strings.FieldsSeq(tokens) {
		actions[token] = scripted.Refuse("BUSY")
	}
	return firstSends(actions)
}

// freezeConnected connects the engine, and keeps the server from handling any further request.
func (r *rig) freezeConnected() {
	require.NoError(r.t, r.Ping(bg))
	synctest.Wait()
	r.server.FreezeExec(true)
}

// silentDial makes each dial hang.
func silentDial(int, *memnet.Conn, *memnet.Conn) error { return memnet.ErrBlackHole }

// silentAfterFirstDial makes each dial but the first hang.
func silentAfterFirstDial(n int, _, _ *memnet.Conn) error {
	if n > 1 {
		return memnet.ErrBlackHole
	}
	return nil
}
