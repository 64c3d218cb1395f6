package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
)

const payloadSize = 1024

// payload is incompressible and differs for each job.
func payload(job int) []byte {
	var seed [32]byte
	binary.LittleEndian.PutUint64(seed[:], uint64(job))
	b := make([]byte, payloadSize)
	_, _ = rand.NewChaCha8(seed).Read(b)
	return b
}

// ledger checks that every job comes back intact. Both systems deliver at least once, so a repeat
// is no error. It is safe for concurrent use.
type ledger struct {
	seen              []atomic.Bool
	verified, corrupt atomic.Int64
}

func newLedger(jobs int) *ledger { return &ledger{seen: make([]atomic.Bool, jobs)} }

func (l *ledger) record(id string, got []byte) {
	job, err := strconv.Atoi(id)
	if err != nil || job < 0 || job >= len(l.seen) || !bytes.Equal(got, payload(job)) {
		l.corrupt.Add(1)
	} else if !l.seen[job].Swap(true) {
		l.verified.Add(1)
	}
}

func (l *ledger) missing() int { return len(l.seen) - int(l.verified.Load()) }

func (l *ledger) verdict() error {
	if l.missing() > 0 || l.corrupt.Load() > 0 {
		return fmt.Errorf("of %d jobs, %d are missing and %d corrupt", len(l.seen), l.missing(), l.corrupt.Load())
	}
	return nil
}
