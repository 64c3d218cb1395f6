package main

import (
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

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
	for run := range 2 {
		code, out, errs := jobsub("", args...)
		require.Equal(t, exitFailed, code, errs)
		require.Contains(t, out, "answered=0 not_sent=0 maybe=1")
		require.Contains(t, errs, "--maybe skip to accept them")
		require.Equal(t, run == 0, strings.Contains(errs, "find out whether they have run"), errs)
	}

	// Without a lost reply, EXPIRED is a refusal.
	code, out, errs := jobsub("", "submit", "--to", "jobd://"+addr, "--resume", filepath.Join(t.TempDir(), "state"), file(t, script("n")))
	require.Equal(t, exitFailed, code, errs)
	require.Contains(t, out, "failed=1")
	require.NotContains(t, errs, "find out")
}

// A resumed run tells jobd when it first sent a job with an id. If jobd has forgotten ids of that age, the job
// is not stored again unless the user asks for that.
func TestForgottenIDsStayInDoubt(t *testing.T) {
	t.Parallel()
	for maybe, want := range map[string]struct{ exit, stored int }{"list": {exitFailed, 0}, "skip": {exitDone, 0}, "resend": {exitDone, 1}} {
		var forgotten, stored atomic.Int64 // forgotten is a time in Unix milliseconds
		addr := interpose.Start(t, testnode.Start(t, server.Options{}).Addr(), func(r interpose.Request) string {
			if r.Words[0] != "SUBMIT" {
				return r.Run()
			}
			if forgotten.Load() == 0 {
				return "" // the reply is lost
			}
			if at := slices.Index(r.Words, "SINCE"); at > 0 {
				if since, _ := strconv.ParseInt(r.Words[at+1], 10, 64); since <= forgotten.Load() {
					return "-EXPIRED\r\n"
				}
			}
			stored.Add(1)
			return r.Run()
		})
		args := append(resuming(t, script("i")), "--to", "jobd://"+addr)
		s, errs := submitForSummary(t, append(args, "--no-retry")...)
		require.EqualValues(t, 1, s.Maybe, errs)
		forgotten.Store(time.Now().UnixMilli())

		for _, flags := range [][]string{{"--maybe", maybe}, nil} {
			s, errs = submitForSummary(t, append(args, flags...)...)
			require.Equal(t, want.exit, s.Exit, "%s: %s", maybe, errs)
			require.EqualValues(t, want.exit, s.Maybe, errs)
			require.EqualValues(t, want.stored, stored.Load(), maybe)
		}
	}
}
