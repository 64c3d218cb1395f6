package node

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// sink forwards Raft's log messages to slog. Raft warns about every failed attempt to reach a node
// and about routine election events, so sink logs only errors with a local cause at error level,
// and everything else at debug level.
type sink struct{ log *slog.Logger }

// Accept implements hclog.SinkAdapter.
func (s sink) Accept(name string, _ hclog.Level, msg string, args ...any) {
	level := slog.LevelDebug
	for _, a := range args {
		if a == "peer" || a == "target" {
			level = slog.LevelDebug
			break
		}
		if err, ok := a.(error); ok && !ordinary(err) {
			level = slog.LevelError
		}
	}
	s.log.Log(context.Background(), level, name+": "+msg, args...)
}

func ordinary(err error) bool {
	_, network := errors.AsType[net.Error](err)
	return network || errors.Is(err, net.ErrClosed) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrClosedPipe) ||
		errors.Is(err, raft.ErrTransportShutdown) || errors.Is(err, raft.ErrLogNotFound) || errors.Is(err, raft.ErrNothingNewToSnapshot)
}

func logger(log *slog.Logger) hclog.Logger {
	l := hclog.NewInterceptLogger(&hclog.LoggerOptions{Name: "raft", Level: hclog.Warn, Output: io.Discard})
	l.RegisterSink(sink{log})
	return l
}
