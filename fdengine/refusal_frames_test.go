package fdengine_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// ruledProtocol is the scripted protocol. Each of its verdicts has the frame as Err, and Last if the frame
// says "bye".
type ruledProtocol struct{ scripted.Protocol }

func newRuledProtocol() fdengine.Protocol { return new(ruledProtocol) }

func (p *ruledProtocol) Verdict(frame []byte, maybe bool) fdengine.Verdict {
	v := p.Protocol.Verdict(frame, maybe)
	v.Err = fmt.Errorf("verdict on %s", bytes.TrimSpace(frame))
	v.Last = bytes.Contains(frame, []byte("bye"))
	return v
}

// threeRequests returns a command of three requests, and a server that answers their first send with the
// given lines.
func threeRequests(lines string) (*lineCmd, setup) {
	s := script{}
	cmd := &lineCmd{spec: fdengine.Spec{Frames: 3}}
	for i, line := range strings.Split(lines, ", ") {
		s[itoa(i)] = first(1, scripted.Reply(line+"\r\n"))
		cmd.request += string(scripted.AppendRequest(nil, "ECHO", itoa(i)))
	}
	return cmd, setup{Server: s.options(), Engine: fdengine.Options{Protocol: newRuledProtocol}}
}

// A command of several requests is retried only if every request that has an effect was refused. Its
// connection gets the most severe verdict, and Last counts only on the final frame.
func TestVerdictsOfSeveralFramesAreCombined(t *testing.T) {
	for _, c := range []struct {
		lines       string
		transaction bool // only the last request has an effect, once the first has succeeded
		sends       int
		endedBy     string // the frame that ends the connection, if one does
	}{
		{"-BUSY, -BUSY, -BUSY", false, 2, ""},
		{"+OK, -BUSY, -BUSY", false, 1, ""},
		{"-BUSY, -BUSY, -ERR", false, 1, ""},
		{"+OK, +OK, -BUSY", true, 2, ""},
		{"+OK, -BUSY, +OK", true, 1, ""},
		{"-BUSY, +OK, -BUSY", true, 1, ""},
		{"-ERR, -READONLY a, -READONLY b", false, 1, "-READONLY a"},
		{"-READONLY, -ERR Protocol error, -ERR", false, 1, "-ERR Protocol error"},
		{"-ERR bye, +OK, +OK", false, 1, ""},
		{"-ERR bye, +OK, -ERR", false, 1, ""},
		{"-ERR, +OK, -ERR bye", false, 1, "last reply"},
	} {
		t.Run(c.lines, func(t *testing.T) {
			plain, o := threeRequests(c.lines)
			var cmd fdengine.Command = plain
			if c.transaction {
				cmd = &preambleCmd{*plain, len(plain.request) - 1}
			}

			bubble(t, o, func(t *testing.T, r *rig) {
				require.NoError(t, r.Do(bg, cmd))
				s := r.Stats()
				require.EqualValues(t, c.sends, s.Sent)
				require.Equal(t, c.endedBy == "", s.LastError == "", s.LastError)
				require.Contains(t, s.LastError, c.endedBy)
			})
		})
	}
}

// judgingLines is a lineCmd that has the engine retry it if its reply has an error.
type judgingLines struct{ *lineCmd }

func (judgingLines) Verdict(frames []byte, _ bool) fdengine.Verdict {
	if bytes.Contains(frames, []byte("-")) {
		return fdengine.Verdict{Then: fdengine.RetryHere, Ran: fdengine.RanNo}
	}
	return fdengine.Verdict{}
}

// A command's own Verdict covers all its frames. If the command is canceled, Last still counts only on the
// final one.
func TestOwnVerdictCoversSeveralFrames(t *testing.T) {
	cmd, o := threeRequests("+OK, -ERR bye, +OK")
	bubble(t, o, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, judgingLines{cmd}))
		require.EqualValues(t, 2, r.Stats().Sent)
	})

	bubble(t, o, func(t *testing.T, r *rig) {
		r.together(func() { failsAs(t, r.Do(contextFor(t, ms), judgingLines{cmd}), carry.MaybeExecuted) })
		require.Empty(t, r.Stats().LastError)
	})
}

// An error quotes 200 bytes of the last refusal, from the verdict's Err if it has one.
func TestLimitOfAQuotedRefusal(t *testing.T) {
	line := "BUSY " + textOfBulk(300)
	for prefix, protocol := range map[string]func() fdengine.Protocol{"-": scripted.NewProtocol, "verdict on -": newRuledProtocol} {
		o := setup{Server: script{"c": always(scripted.Refuse(line))}.options(), Engine: fdengine.Options{Protocol: protocol}}
		bubble(t, o, func(t *testing.T, r *rig) {
			var err *fdengine.CallError
			require.ErrorAs(t, r.Do(contextFor(t, time.Second), scripted.Echo("c")), &err)
			require.Equal(t, (prefix + line)[:200], err.Refusal)
		})
	}
}

// Without MaxOutage, a refused command is retried for any length of time, and still with a backoff.
func TestRefusalsWithoutMaxOutage(t *testing.T) {
	const refusals = 20
	o := setup{Server: script{"c": first(refusals, scripted.Refuse("BUSY"))}.options()}
	o.Engine = fdengine.Options{MaxOutage: -1, BackoffMin: 4 * time.Second, BackoffMax: 4 * time.Second}
	bubble(t, o, func(t *testing.T, r *rig) {
		require.GreaterOrEqual(t, took(func() { require.NoError(t, r.Do(bg, scripted.Echo("c"))) }), refusals*2*time.Second)
	})
}

// A panic in OnPush is not blamed on a command that waits for its retry.
func TestPanicInOnPushAfterARefusalFailsNoCommand(t *testing.T) {
	server := script{"c": first(1, scripted.Reply("-BUSY\r\n"+string(scripted.PushFrame("news"))))}.options()
	bubble(t, setup{Server: server, Engine: fdengine.Options{OnPush: func([]byte) { panic("bug") }}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, scripted.Echo("c")))
		require.Equal(t, 1, r.server.Conns())
	})
}
