package target_test

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/target"
)

// prefixNoScript turns the link's NOSCRIPT replies into ERR NOSCRIPT.
func prefixNoScript(l *relay.Link) {
	var partial []byte // an incomplete line
	l.SetFilter(relay.Replies, func(_ context.Context, data []byte) []byte {
		all := append(partial, data...)
		end := bytes.LastIndexByte(all, '\n') + 1
		partial = all[end:]
		return bytes.ReplaceAll(all[:end], []byte("-NOSCRIPT"), []byte("-ERR NOSCRIPT"))
	})
}

func TestTheScriptIsSentAgainAfterERRNOSCRIPT(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	addr := relay.Start(t, s.Addr(), relay.Options{Direct: true, OnLink: prefixNoScript}).Addr()
	to := open(t, "redis://"+addr+"?list=l", target.Options{Plain: true})
	jobs := tally.Count(500, 2000)
	r, err := submit.New(submit.Options{Format: submit.FormatNDJSON, Window: 16})
	require.NoError(t, err)
	_, err = r.Run(t.Context(), &lineReader{line: func(i int) string {
		if i == jobs {
			return ""
		}
		if i%100 == 0 {
			s.Text("SCRIPT", "FLUSH")
		}
		return fmt.Sprintf("{\"id\":\"%d\",\"payload\":%q}\n", i, strings.Repeat("x", 1000))
	}}, to)
	require.NoError(t, err)
	require.Equal(t, jobs, s.Int("LLEN", "l"))
}
