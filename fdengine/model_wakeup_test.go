package fdengine_test

import (
	"bytes"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// This file extends the model to wake-ups, which the protocol of every fourth program asks for. All
// promises must hold as without them. parseSent fails if their bytes fall inside a command.

const emptyLine = "\r\n"

// modelWakeUps counts the wake-ups of all programs.
var modelWakeUps uint64

// addWakeUps turns wake-ups on, and delays some replies by about the time after which one is sent.
func (g *generator) addWakeUps() {
	g.p.wakeUps = true
	g.p.each(func(pl *plan) {
		if len(pl.acts) == 0 && g.IntN(8) == 0 {
			pl.acts = []act{{Action: scripted.Delay(pick(g, 40*ms, g.span(38*ms, 50*ms))), name: "pause"}}
		}
	})
}

// WakeUp implements enginehook.Protocol.
func (s *watchingProtocol) WakeUp() string {
	if s.w.p.wakeUps {
		return emptyLine
	}
	return ""
}

// wakeUps returns how many wake-ups were written to c, and how many of them after the last request.
func (c *recordingConn) wakeUps() (all, trailing int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for rest := c.out; len(rest) > 0; {
		if bytes.HasPrefix(rest, []byte(emptyLine)) {
			rest = rest[len(emptyLine):]
			all++
			trailing++
			continue
		}
		_, n, _ := scripted.ParseRequest(rest)
		if n == 0 {
			return all, 0
		}
		rest, trailing = rest[n:], 0
	}
	return all, trailing
}

// checkWakeUps checks that each wake-up on c was asked for, and had a read of its own to arm it.
func (v *evidence) checkWakeUps(c *recordingConn) {
	sent, _ := c.wakeUps()
	allowed := 0
	if v.w.p.wakeUps {
		allowed = c.reads
	}
	if sent > allowed {
		v.fail("P8: %d wake-ups after %d reads", sent, c.reads)
	}
	modelWakeUps += uint64(sent)
}
