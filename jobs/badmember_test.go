package jobs_test

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/testnode"
	"github.com/fdengine/fullduplex/jobs/server"
	"github.com/fdengine/fullduplex/pool"
)

// lineChannel is a writer that sends each line of a log.
type lineChannel chan string

func (c lineChannel) Write(line []byte) (int, error) {
	c <- string(line)
	return len(line), nil
}

func TestFailoverBesideABadMemberIsLogged(t *testing.T) {
	t.Parallel()
	nodes, addrs := testnode.StartCluster(t, 3)
	bad := start(t, server.Options{Secret: "another secret"})
	lines := make(lineChannel, 100)
	log := pool.NewLogger(slog.New(slog.NewTextHandler(lines, nil)))
	c := connect(t, jobs.Options{Addrs: append(addrs, bad.Addr()), Logger: log, MaxOutage: -1})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	before, err := c.Stats(ctx)
	require.NoError(t, err)
	require.NoError(t, nodes[slices.Index(addrs, before.Node)].Close())
	after, err := c.Stats(ctx)
	require.NoError(t, err)

	log.Log(slog.LevelInfo, "flushed")
	var text string
	for !strings.Contains(text, "flushed") {
		text += <-lines
	}
	require.Contains(t, text, `level=INFO msg="the primary has changed" server=`+after.Node)
	require.Equal(t, 1, strings.Count(text, `"in place of"=`+before.Node), text)
}
