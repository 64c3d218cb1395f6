package fdengine_test

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

const fatalMessage = "-FATAL terminating connection\r\n"

// fatalProtocol follows the recipe of docs/PROTOCOL.md for an unsolicited fatal message.
type fatalProtocol struct{ scripted.Protocol }

func (p *fatalProtocol) Verdict(frame []byte, maybe bool) fdengine.Verdict {
	if bytes.Equal(frame, []byte(fatalMessage)) {
		return fdengine.Verdict{Then: fdengine.RetryHere, Ran: fdengine.RanMaybe, Last: true}
	}
	return p.Protocol.Verdict(frame, maybe)
}

// A fatal message that counts as the last reply leaves only the oldest command in doubt. Those behind it
// run once and in order on the next connection, although they are NoRetry.
func TestFatalMessageAsLastReplyLeavesOneInDoubt(t *testing.T) {
	const n, interrupted = 200, 50
	for _, class := range []fdengine.Class{fdengine.NoRetry, fdengine.Replay} {
		cs := echoes("c", n, fdengine.NoRetry)
		oldest := cs[interrupted]
		oldest.Traits.Class = class
		want := tokens(cs)
		if class == fdengine.NoRetry {
			oldest.DecodeErr = &fdengine.CallError{Fate: fdengine.MaybeExecuted}
		}

		server := scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
			if req.Token() == want[interrupted] && req.Attempt == 1 {
				return scripted.Action{Reply: []byte(fatalMessage), Close: true}
			}
			return scripted.Action{}
		}}
		o := fdengine.Options{Protocol: func() fdengine.Protocol { return new(fatalProtocol) }}

		bubble(t, setup{Server: server, Engine: o}, func(t *testing.T, r *rig) {
			cmds, errs := make([]fdengine.Command, n), make([]error, n)
			for i, c := range cs {
				cmds[i] = c
			}
			_ = r.DoBatch(bg, cmds, errs)

			ran := want
			if class == fdengine.Replay {
				ran = append(want[:interrupted+1:interrupted+1], want[interrupted:]...)
			} else {
				require.ErrorIs(t, errs[interrupted], fdengine.ErrMaybeExecuted)
				errs[interrupted] = nil
			}
			require.Equal(t, make([]error, n), errs)
			require.Equal(t, ran, r.server.Order())
		})
	}
}
