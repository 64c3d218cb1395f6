package server

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/admission"
	"github.com/fdengine/fullduplex/jobs/internal/node"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestRefusingClientsLogsTheLimitOfWorkers(t *testing.T) {
	var log strings.Builder
	s := &Server{o: Options{Log: slog.New(slog.NewTextHandler(&log, nil))}}
	here, there := net.Pipe()
	defer there.Close()
	require.NoError(t, here.Close())
	s.refuseClient(there, '*')

	_, clients := admission.Capacity(admission.FileLimit())
	require.Contains(t, log.String(), "refusing new clients")
	require.Contains(t, log.String(), fmt.Sprintf("a worker takes two connections, so beyond %d workers", clients/2))
	require.Contains(t, log.String(), "LimitNOFILE")
}

// To make room, a node closes a silent connection, and not an older one of a node or client.
func TestAFullNodeKeepsTheConnectionsThatItServes(t *testing.T) {
	t.Parallel()
	s := start(t, Options{})
	for _, first := range []byte{node.First, '*'} {
		limiter := &admission.Limiter{Files: func() int { return 4 }} // room for two connections
		served, sender := net.Pipe()
		defer sender.Close()
		slot := limiter.Add(served)
		go s.serveConn(served, slot)
		_, err := sender.Write([]byte{first, '1'}) // returns once the second byte is read too
		require.NoError(t, err)

		silent, _ := net.Pipe()
		limiter.Add(silent)
		limiter.AwaitRoom()
		_, err = sender.Write([]byte{'\r'})
		require.NoError(t, err, "first byte %q", first)
	}
}

// The log and the manual count two connections for each worker, however many jobs it runs at once.
func TestWorkerTakesTwoConnections(t *testing.T) {
	t.Parallel()
	const parallel = 4
	s := start(t, Options{})
	submitter := dialLeader(t, s)
	for i := range parallel {
		submitter.do(testSubmit(fmt.Sprint(i)))
	}

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	stopped := make(chan error, 1)
	go func() {
		stopped <- jobs.Worker{
			Options: jobs.Options{Addrs: []string{s.Addr()}}, Queue: "q", Parallel: parallel,
			Handle: func(context.Context, *jobs.Record) ([]byte, error) { return nil, nil },
		}.Run(ctx)
	}()

	require.Eventually(t, func() bool {
		job, err := wire.ReadJob(submitter.do(wire.Get{ID: fmt.Sprint(parallel - 1)}))
		return err == nil && job.State == wire.Done
	}, time.Minute, 10*time.Millisecond)

	require.NoError(t, submitter.Close())
	require.Eventually(t, func() bool {
		var metrics strings.Builder
		s.metrics(&metrics)
		return strings.Contains(metrics.String(), "\njobd_connections 2\n")
	}, time.Minute, 10*time.Millisecond)

	stop()
	require.NoError(t, <-stopped)
}
