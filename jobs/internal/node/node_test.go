package node

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var submit = wire.Submit{Job: wire.Job{ID: "a", Queue: "q"}}.Append(nil)

func TestNothingIsAcceptedWhileTheDiskIsNearlyFull(t *testing.T) {
	if _, err := freeBytes(t.TempDir()); errors.Is(err, errors.ErrUnsupported) {
		t.Skip("this system does not say how much is free")
	}
	n, err := Open(Options{
		Dir: t.TempDir(), Addr: "127.0.0.1:1", MinFree: math.MaxInt64, Log: slog.New(slog.DiscardHandler),
		Dial: func(context.Context, string) (net.Conn, error) { return nil, errors.New("there are no others") },
	})
	require.NoError(t, err)
	defer n.Close()
	require.Eventually(t, func() bool {
		_, err := n.Apply(n.Term(), submit).Wait()
		return errors.Is(err, wire.DiskFull)
	}, 20*time.Second, 5*time.Millisecond)
	require.NoError(t, n.Read(n.Term()).Do(func(*queue.State) {}), "it can still be read")
}

func TestAnEntryAppendedInLaterTermIsSkipped(t *testing.T) {
	m := &machine{state: queue.New(), events: func([]wire.Event) {}}
	data := append(queue.AppendEntry(appendTerm(nil, 2), time.Now()), submit...)
	require.ErrorIs(t, m.Apply(&raft.Log{Term: 3, Data: data}).(error), wire.NotReady)
	require.Nil(t, m.state.Get("a"))
	require.IsType(t, []byte{}, m.Apply(&raft.Log{Term: 2, Data: data}))
	require.NotNil(t, m.state.Get("a"))
}

func TestANodeStopsAtAnEntryThatItCannotRead(t *testing.T) {
	failed := make(chan error, 1)
	m := &machine{state: queue.New(), events: func([]wire.Event) {}, failed: failed}
	future := append(queue.AppendEntry(appendTerm(nil, 1), time.Now()), "*1\r\n$6\r\nFUTURE\r\n"...)
	require.Error(t, m.Apply(&raft.Log{Index: 9, Term: 1, Data: future}).(error))
	require.ErrorContains(t, <-failed, "entry 9 of the log cannot be read, a later version may have written it")
	data := append(queue.AppendEntry(appendTerm(nil, 1), time.Now()), submit...)
	require.Error(t, m.Apply(&raft.Log{Index: 10, Term: 1, Data: data}).(error), "it would differ from the others")
	_, err := m.Snapshot()
	require.Error(t, err)
}
