package main

import (
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/jobs/internal/testnode"
	"github.com/fdengine/fullduplex/jobs/server"
)

// A job that jobd has stored and then forgotten stays in doubt, in the run that lost its reply and in the next.
func TestExpiredAfterALostReplyStaysInDoubt(t *testing.T) {
	t.Parallel()
	var submits atomic.Int64
	addr := interpose.Start(t, testnode.Start(t, server.Options{}).Addr(), func(r interpose.Request) string {
		if r.Words[0] != "SUBMIT" {
			return r.Run()
		}
		if submits.Add(1) > 1 {
			return "-EXPIRED\r\n"
		}
		r.Run()
		return ""
	})

	args := []string{"submit", "--to", "jobd://" + addr, "--resume", filepath.Join(t.TempDir(), "state"), file(t, script("n"))}
	for range 2 {
		code, out, errs := jobsub("", args...)
		require.Equal(t, exitFailed, code, errs)
		require.Contains(t, out, "answered=0 not_sent=0 maybe=1")
		require.Contains(t, errs, "find out whether they have run before you repeat the command")
	}

	// Without a lost reply, EXPIRED is a refusal.
	code, out, errs := jobsub("", "submit", "--to", "jobd://"+addr, "--resume", filepath.Join(t.TempDir(), "state"), file(t, script("n")))
	require.Equal(t, exitFailed, code, errs)
	require.Contains(t, out, "failed=1")
	require.NotContains(t, errs, "find out")
}
