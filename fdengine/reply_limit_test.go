package fdengine_test

import (
	"bytes"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// fixedNeed is a protocol of lines that reports the same need for every incomplete frame.
type fixedNeed int

func (fixedNeed) Verdict([]byte, bool) fdengine.Verdict { return fdengine.Verdict{} }

func (f fixedNeed) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	n = bytes.IndexByte(buf, '\n') + 1
	if n == 0 {
		need = int(f)
	}
	return n, need, fdengine.KindReply, nil
}

func TestReplyLimitHoldsForAnyNeed(t *testing.T) {
	for _, need := range []fixedNeed{0, -1, 1, math.MaxInt} {
		o := setup{
			Server: script{"endless": always(scripted.Reply("+first\r\n" + strings.Repeat("x", 2000)))}.options(),
			Engine: fdengine.Options{MaxReply: 1024, Protocol: func() fdengine.Protocol { return need }},
		}
		bubble(t, o, func(t *testing.T, r *rig) {
			cmd := &scripted.Cmd{Token: "endless", Traits: fdengine.Spec{Frames: 2, Timeout: time.Second}}
			failsAs(t, r.Do(bg, cmd), carry.Answered, fdengine.ErrTooLarge)

			conn, err := r.leaser.Lease(bg)
			require.NoError(t, err)
			defer r.leaser.Remove(conn, nil)
			_, err = fdengine.Exchange(bg, conn, cmd, fdengine.ExchangeOptions{Protocol: need, MaxFrame: 1024})
			require.ErrorIs(t, err, fdengine.ErrTooLarge)
		})
	}
}
