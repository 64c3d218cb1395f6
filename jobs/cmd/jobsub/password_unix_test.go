//go:build unix

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestPasswordMovesToAFileBetweenRuns(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{Password: "other"})
	s.Text("ACL", "SETUSER", "app", "on", ">s3cret", "+@all", "~*")
	for query, key := range map[string]string{"list=l": "l", "celery=mail&task=deliver": "mail"} {
		pipe, w, err := os.Pipe() // can be read only once
		require.NoError(t, err)
		defer pipe.Close()
		fmt.Fprintln(w, "s3cret")
		require.NoError(t, w.Close())
		in, state := file(t, jsonLines(4)), filepath.Join(t.TempDir(), "state")
		place := s.Addr() + "?" + query
		for i, to := range []string{
			"app:s3cret@" + place,
			"app:@" + place + "&password-file=" + file(t, "\ufeffs3cret\r\n"),
			"app@" + place + fmt.Sprint("&password-file=/dev/fd/", pipe.Fd()),
			place + "&password-file=" + file(t, "other"),
		} {
			_, out, errs := jobsub("", "submit", "--to", "redis://"+to, "--json", "--resume", state, "--limit", "1", in)
			require.Equal(t, i+1, s.Int("LLEN", key), errs)
			require.NotContains(t, out+errs, "s3cret")
		}
	}
}

func TestBadPasswordFileIsRefused(t *testing.T) {
	for to, want := range map[string]string{
		":s3cret@127.0.0.1:1?password-file=" + file(t, "x"): "exclude each other",
		"127.0.0.1:1?password-file=" + file(t, "\n"):        "is empty",
		"127.0.0.1:1?password-file=" + file(t, "s3cret\nx"): "several lines",
		"127.0.0.1:1?password-file=missing":                 "password-file: open missing",
	} {
		code, _, errs := jobsub("", "submit", "--dry-run", "--to", "redis://"+to)
		require.Equal(t, exitFailed, code)
		require.Contains(t, errs, want)
		require.NotContains(t, errs, "s3cret")
	}
}

func TestErrorsHideMalformedAndMisplacedURLs(t *testing.T) {
	defer func(args []string) { os.Args = args }(os.Args)
	for _, scheme := range []string{"redis", "jobds", "beanstalk"} {
		for _, password := range []string{"s3cret", "1/s3cret", "x?s3cret&y", "s3cret x", "x@127.0.0.1?s3cret&z", "1#s3cret"} {
			url := scheme + "://:" + password + "@127.0.0.1:1"
			for _, args := range [][]string{
				{url}, {"help", url}, {"list", url},
				{"submit", "--dry-run", "--json", "--to", "embedded:", url}, {"submit", "--dry-run", "--json", "--to", url},
				{"submit", "--json", "--to", "embedded:", url}, {"submit", "--to", "embedded:", "--rate", url},
			} {
				os.Args = append([]string{"jobsub"}, args...)
				_, out, errs := jobsub("", args...)
				require.NotContains(t, out+errs, "s3cret", args)
			}
		}
	}
}
