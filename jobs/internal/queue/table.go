package queue

import (
	"hash/maphash"
	"math/bits"
)

// table has all jobs, by id and in the order of their indexes.
//
// The ids are in a hash table with linear probing that refers to jobs by position. A map takes three
// times the memory, never shrinks, and makes the garbage collector visit the jobs in random order,
// which cost a quarter of a node's CPU time at a million jobs.
type table struct {
	jobs  []*job // in index order; a forgotten job and its slot stay until compact runs
	gone  int    // number of forgotten jobs in jobs
	slots []slot // hash table; its length is a power of two, and it is at most 3/4 full
}

type slot struct {
	hash     uint32
	position uint32 // 1-based position in table.jobs; 0 if the slot is free
}

// idSeed seeds the hash of job ids. It differs between replicas, which is safe because no result
// depends on the order of the hash table's slots.
var idSeed = maphash.MakeSeed()

func hashID(id string) uint32 { return uint32(maphash.String(idSeed, id)) }

func newTable(capacity int) table {
	return table{jobs: make([]*job, 0, capacity), slots: newSlots(capacity)}
}

func newSlots(jobs int) []slot { return make([]slot, 1<<bits.Len(uint(jobs+jobs/3+8))) }

func (t *table) len() int { return len(t.jobs) - t.gone }

// probe returns the first slot for that hash that is free or whose job matches.
func (t *table) probe(hash uint32, match func(*job) bool) *slot {
	for i := hash; ; i++ {
		s := &t.slots[i&uint32(len(t.slots)-1)]
		if s.position == 0 || s.hash == hash && match(t.jobs[s.position-1]) {
			return s
		}
	}
}

// find returns the job with the given id, or nil.
func (t *table) find(id string) *job {
	if s := t.probe(hashID(id), func(j *job) bool { return j.id == id && !j.isForgotten() }); s.position != 0 {
		return t.jobs[s.position-1]
	}
	return nil
}

// add inserts j. Its id must be new, and its index must be higher than all others.
func (t *table) add(j *job) {
	t.jobs = append(t.jobs, j)
	if len(t.jobs) > len(t.slots)/4*3 {
		t.rehash(func(position uint32) uint32 { return position })
	}
	t.insert(slot{hashID(j.id), uint32(len(t.jobs))})
}

// insert adds s to the hash table. It reuses the slot of a forgotten job with the same hash, so
// that a recurring id occupies only one slot.
func (t *table) insert(s slot) { *t.probe(s.hash, (*job).isForgotten) = s }

// rehash resizes the hash table for the current number of jobs. moved maps each old position to the
// new one, or to 0 to drop the slot.
func (t *table) rehash(moved func(position uint32) uint32) {
	old := t.slots
	t.slots = newSlots(len(t.jobs))
	for _, s := range old {
		s.position = moved(s.position)
		if s.position != 0 {
			t.insert(s)
		}
	}
}

// forget marks j as deleted by clearing it. Only the index is kept, because t.jobs is searched by
// index.
func (t *table) forget(j *job) {
	*j = job{index: j.index}
	t.gone++
	if t.gone >= 64 && t.gone >= len(t.jobs)/2 {
		t.compact()
	}
}

func (t *table) compact() {
	kept, moved := make([]*job, 0, t.len()), make([]uint32, 1+len(t.jobs))
	for i, j := range t.jobs {
		if !j.isForgotten() {
			kept = append(kept, j)
			moved[i+1] = uint32(len(kept))
		}
	}
	t.jobs, t.gone = kept, 0
	t.rehash(func(position uint32) uint32 { return moved[position] })
}
