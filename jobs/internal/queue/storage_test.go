package queue

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/jobs/wire"
)

type segments struct {
	all  [][]byte
	pins int
	err  error
}

func (s *segments) put(b []byte) (Ref, error) {
	s.all = append(s.all, bytes.Clone(b))
	return Ref{Segment: uint64(len(s.all)), Size: uint32(len(b))}, nil
}

func (s *segments) Load(dst []byte, r Ref) ([]byte, error) {
	return append(dst, s.all[r.Segment-1][r.Offset:][:r.Size]...), s.err
}

func (s *segments) Pin() func() {
	s.pins++
	return func() { s.pins-- }
}

func TestAStoredStateBehavesLikeOneInMemory(t *testing.T) {
	r := newRig(t)
	storage := &segments{}
	rnd := rand.New(rand.NewPCG(1, 1))
	stored := NewStored(storage)
	for step := range tally.Count(400, 1000) {
		id, value := fmt.Sprint(rnd.IntN(10)), bytes.Repeat(fmt.Append(nil, step), rnd.IntN(3)*wire.ListOutput/4)
		finish := wire.Finish{ID: id, Token: 1, Failed: rnd.IntN(2) == 0, Output: value}
		if j := r.Get(id); j != nil {
			finish.Token = j.Token
		}
		q := []wire.Request{
			wire.Submit{Job: wire.Job{ID: id, Queue: "q", Payload: value, Tries: 2, Priority: -step, Timeout: time.Hour}},
			wire.LeaseOnce{Lease: wire.Lease{Queue: "q", Worker: id, Count: 2, For: 20 * time.Minute}, ID: id, Confirm: step%2 == 0},
			finish, finish, wire.Cancel{ID: fmt.Sprint(rnd.IntN(30))}, wire.Retry{ID: id},
		}[rnd.IntN(6)]
		r.at = r.at.Add(time.Minute)
		entry := q.Append(AppendEntry(nil, r.at))
		at, _ := storage.put(entry)
		reply, err := stored.ApplyStored(nil, entry, at, false)
		require.NoError(t, err)
		require.Equal(t, r.apply(q), reply)
		require.Equal(t, r.Events(), stored.Events())
		require.Equal(t, r.List(wire.List{}), stored.List(wire.List{}))
		var total, failures int64
		for _, j := range r.List(wire.List{Full: true}).Jobs {
			total += int64(len(j.Payload) + len(j.Output))
			for _, e := range j.Errors {
				total, failures = total+int64(len(e.Output)), failures+1
			}
		}
		require.Equal(t, total, stored.StoredBytes())
		if step%20 != 0 {
			continue
		}

		var want, got, local bytes.Buffer
		c := stored.Snapshot()
		require.NoError(t, r.Snapshot().Write(&want))
		require.NoError(t, c.Write(&got))
		require.Equal(t, want.String(), got.String())
		size, err := c.Size()
		require.NoError(t, err)
		require.EqualValues(t, want.Len(), size)
		require.NoError(t, c.WriteLocal(&local))
		require.Less(t, local.Len(), 200+120*stored.Len()+50*int(failures), "it has no payloads")
		c.Release()
		if step%40 == 0 {
			stored, err = ReadStored(&got, storage, storage.put)
		} else if c, err = ParseLocal(local.Bytes(), storage); err == nil {
			stored, err = c.State()
		}
		require.NoError(t, err)
	}
	require.Zero(t, storage.pins)
}

func TestUnreadablePayloadFailsLeaseExceptInQuietMode(t *testing.T) {
	entry := wire.Submit{Job: testJob("a")}.Append(AppendEntry(nil, time.Now()))
	entry = wire.Lease{Queue: "q", Worker: "w", Count: 1, For: time.Minute}.Append(entry)
	for quiet, want := range map[bool]error{false: io.ErrUnexpectedEOF, true: nil} {
		storage := &segments{err: io.ErrUnexpectedEOF}
		at, _ := storage.put(entry)
		_, err := NewStored(storage).ApplyStored(nil, entry, at, quiet)
		require.Equal(t, want, err)
	}
}
