package submit

import (
	"encoding/binary"
	"fmt"
	"slices"
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/carry"
)

// reusedIDError is the outcome of a job that the target has dropped in favor of other data with its id.
type reusedIDError struct{ id string }

func (e *reusedIDError) Error() string {
	return fmt.Sprintf("an earlier record has the same id, such as %.48q, and other data, so the target drops this one; "+
		"correct the ids, or pass --keep-first if that is intended", e.id)
}

// Fate is for fdengine.FateOf.
func (*reusedIDError) Fate() carry.Fate { return carry.Answered }

// dataDigest returns a hash of everything that job has apart from its id. Generated ids contain it, so
// it must not change.
func dataDigest(job *Job) uint64 {
	var buffer [7 * 8]byte
	b := binary.LittleEndian.AppendUint64(buffer[:0], xxhash.Sum64(job.Payload))
	b = binary.LittleEndian.AppendUint64(b, xxhash.Sum64(job.Queue))
	if s := job.Schedule; s != nil {
		for _, n := range [...]int64{int64(s.Priority), s.Due.UnixMilli(), int64(s.Tries), int64(s.Backoff), int64(s.Timeout)} {
			b = binary.LittleEndian.AppendUint64(b, uint64(n))
		}
	}
	return xxhash.Sum64(b)
}

// idDigest has hashes of the id and the data of a job. The zero value stands for a job that is not compared.
type idDigest struct{ id, data uint64 }

func (r *Run) digestOf(job *Job, traits Traits) idDigest {
	if !r.o.CompareIDs || !job.Own {
		return idDigest{}
	}
	if traits.ManyQueues {
		return idDigest{key(job.ID, job.Queue, nil), dataDigest(job)}
	}
	return idDigest{xxhash.Sum64(job.ID), dataDigest(job)}
}

// idBuckets is the number of sorted slices that storedIDs has.
const idBuckets = 1 << 16

// An entry of storedIDs has the high bits of the id's hash, and dataBits of the data's hash. So other data
// passes as the same once in a million times.
const (
	dataBits = 20
	dataMask = 1<<dataBits - 1
)

// storedIDs remembers which data the target holds under each id. With the garbage collector's headroom that
// takes about 20 bytes for an id. It is safe for concurrent use.
type storedIDs struct {
	mu      sync.Mutex
	buckets *[idBuckets][]uint64
}

// differs records a job that the target has acknowledged. It reports whether the target dropped it as known
// in favor of other data. A framework forgets the id of a finished job, and then stores the next one.
func (s *storedIDs) differs(d idDigest, known bool) bool {
	if d == (idDigest{}) {
		return false
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.buckets == nil {
		s.buckets = new([idBuckets][]uint64)
	}
	bucket, id := &s.buckets[d.id%idBuckets], d.id&^dataMask
	entry := id | d.data&dataMask

	at, _ := slices.BinarySearch(*bucket, id)
	found := at < len(*bucket) && (*bucket)[at]&^dataMask == id
	switch {
	case !found:
		*bucket = slices.Insert(withRoom(*bucket), at, entry)
	case known:
		return (*bucket)[at] != entry
	default:
		(*bucket)[at] = entry
	}
	return false
}

// withRoom returns bucket with room for another entry. It grows by an eighth, where append would double it.
func withRoom(bucket []uint64) []uint64 {
	if len(bucket) < cap(bucket) {
		return bucket
	}
	return append(make([]uint64, 0, len(bucket)+len(bucket)/8+1), bucket...)
}
