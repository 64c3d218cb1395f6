package node

import (
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"slices"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/jobs/internal/incurable"
	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/internal/store"
)

// Failed receives an error when the node cannot continue. The caller must then Close it.
func (n *Node) Failed() <-chan error { return n.failed }

// fail stops the node's work and reports the first cause.
func (n *Node) fail(err error) {
	if n.ctx.Err() != nil {
		return
	}
	select {
	case n.failed <- advise(n.o.Dir, err):
	default:
	}
	n.cancel()
}

const replaceAdvice = "Keep this directory. If the other nodes have a leader (jobd member list), start this node with the same " +
	"--peers and an empty directory. Otherwise start the missing nodes and wait for their election. Only if a majority of the " +
	"directories is lost for good, run jobd recover on an intact one or --restore a backup; both can lose jobs"

// advise adds the data directory's path to err and, for known causes, what the operator should do
// next.
func advise(dir string, err error) error {
	advice := ""
	switch {
	case err == nil:
		return nil
	case errors.Is(err, queue.ErrNewerVersion), errors.Is(err, store.ErrNewerFormat):
		advice = ". Keep this directory and upgrade jobd"
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		advice = ". Keep this directory, free some disk space and start the node again"
	case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE):
		advice = ". Keep this directory, raise the limit of open files and start the node again"
	case errors.Is(err, store.ErrWrite):
		advice = ". The disk may have dropped data: repair or replace it. " + replaceAdvice
	case errors.Is(err, store.ErrDamaged):
		advice = ". " + replaceAdvice
	}
	if needsOperator(err) {
		err = incurable.Mark(err)
	}
	if path, ok := errors.AsType[*fs.PathError](err); ok && path.Path == dir {
		return fmt.Errorf("%w%s", err, advice)
	}
	return fmt.Errorf("%s: %w%s", dir, err, advice)
}

// needsOperator reports whether a restart after err would fail again, or would hide that the disk
// has lost data. It returns false if a shortage of disk space, file descriptors or memory caused
// err, since that may be temporary.
func needsOperator(err error) bool {
	is := func(class error) bool { return errors.Is(err, class) }
	return slices.ContainsFunc([]error{errRemoved, store.ErrDamaged, store.ErrWrite, store.ErrNewerFormat, queue.ErrNewerVersion}, is) &&
		!slices.ContainsFunc([]error{syscall.ENOSPC, syscall.EDQUOT, syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM}, is)
}

// haltingStore exits the calling Raft goroutine after a store failure that would make Raft panic.
// The store has already reported the cause, so the process exits with a helpful message instead.
type haltingStore struct{ *store.Store }

// GetLog omits the data of command entries. The transport and the state machine load it on demand.
func (s haltingStore) GetLog(index uint64, l *raft.Log) error {
	return s.halt(s.Describe(index, l))
}

func (s haltingStore) SetUint64(key []byte, n uint64) error { return s.halt(s.Store.SetUint64(key, n)) }

func (s haltingStore) halt(err error) error {
	if s.Err() != nil {
		runtime.Goexit()
	}
	return err
}
