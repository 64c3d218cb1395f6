package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/testnode"
	"github.com/fdengine/fullduplex/jobs/server"
)

const testSecret = "0123456789abcdef"

// savedSecrets writes testSecret to one file per supported text encoding and returns the files'
// contents.
func savedSecrets(t *testing.T) (contentByPath map[string]string) {
	wide := strings.Join(strings.Split(testSecret+"\r\n", ""), "\x00")
	contentByPath = map[string]string{}
	for _, content := range []string{testSecret + "\n", "\ufeff" + testSecret + "\r\n", "\xff\xfe" + wide + "\x00", "\xfe\xff\x00" + wide} {
		path := filepath.Join(t.TempDir(), "secret")
		require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
		contentByPath[path] = content
	}
	return contentByPath
}

func nodeOptions(t *testing.T, secretFile string) server.Options {
	f := flags{dir: t.TempDir(), addr: "127.0.0.1:0", failover: time.Second, secret: secretFile}
	o, _, err := f.options(std{io.Discard, io.Discard})
	require.NoError(t, err)
	return o
}

// Nodes of released versions use the whitespace-trimmed bytes of their secret file as the secret,
// including any byte order mark.
func TestNodesAndClientsSendTheSecretThatReleasedNodesExpect(t *testing.T) {
	for path, content := range savedSecrets(t) {
		o, err := jobs.ParseURL("jobd://127.0.0.1?secret-file=" + path)
		require.NoError(t, err)
		require.Equal(t, strings.TrimSpace(content), o.Secret)
		require.Equal(t, strings.TrimSpace(content), nodeOptions(t, path).Secret)
	}
}

func TestANodeAcceptsItsSecretInEveryEncoding(t *testing.T) {
	t.Parallel()
	files := savedSecrets(t)
	own := filepath.Join(t.TempDir(), "secret")
	require.NoError(t, os.WriteFile(own, []byte("\ufeff"+testSecret), 0o600))
	n := testnode.Start(t, nodeOptions(t, own))
	c := testnode.Connect(t, jobs.Options{Addrs: []string{n.Addr()}, Secret: testSecret})
	_, err := c.Submit(t.Context(), jobs.Job{Queue: "q"})
	require.NoError(t, err)
	for path := range files {
		// Together these commands cover the client, peer and HTTP protocols.
		for _, args := range [][]string{{"queue", "list"}, {"backup", path + ".backup"}} {
			var out lockedBuffer
			code := run(append(args, "--to", "jobd://"+n.Addr()+"?secret-file="+path), std{&out, &out})
			require.Equal(t, exitDone, code, "%s with %q: %s", args[0], files[path], &out)
		}
	}
}
