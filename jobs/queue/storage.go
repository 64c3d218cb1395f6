package queue

import (
	"bytes"
	"unsafe"
)

// Ref locates a payload or output in a [Storage].
type Ref struct {
	Segment      uint64 // never 0
	Offset, Size uint32
}

// Storage holds payloads and outputs for a State, which then keeps only their locations. The bytes
// at a Ref never change. Implementations must be safe for concurrent use.
type Storage interface {
	// Load appends the bytes at ref to dst. [State.Get] and [State.List] cannot return its error and
	// omit the value, so their caller has to ask the Storage whether it has failed.
	Load(dst []byte, ref Ref) ([]byte, error)
	// Pin keeps everything that the State refers to now readable until release is called.
	Pin() (release func())
}

// A job has two values.
const (
	payload = iota
	output
)

// values are a job's payload and output. One whose Segment is 0 is in memory.
type values struct {
	refs   [2]Ref
	memory *[2][]byte // nil if neither is
}

func (v *values) size(which int) int { return int(v.refs[which].Size) }

// set refers to b at that location, or retains b if the location is zero.
func (v *values) set(which int, b []byte, at Ref) {
	if v.refs[which] = (Ref{Size: uint32(len(b))}); at.Segment != 0 {
		v.refs[which], b = at, nil
	}
	if v.memory == nil && len(b) > 0 {
		v.memory = new([2][]byte)
	}
	if v.memory != nil {
		v.memory[which] = b
	}
}

// load returns a value without its first skip bytes. It may use buf.
func (v *values) load(from Storage, buf []byte, which, skip int) ([]byte, error) {
	switch ref := v.refs[which]; {
	case ref.Size == 0:
		return nil, nil
	case ref.Segment == 0:
		return v.memory[which][skip:], nil
	default:
		return from.Load(buf, Ref{ref.Segment, ref.Offset + uint32(skip), ref.Size - uint32(skip)})
	}
}

// applying describes the entry that is being applied.
type applying struct {
	data  []byte
	at    Ref
	quiet bool  // nobody reads the replies
	err   error // of the Storage
}

// locate returns the stored location of b if it is a part of the entry, or else zero.
func (e *applying) locate(b []byte) Ref {
	if e.at.Segment == 0 || len(b) == 0 {
		return Ref{}
	}
	offset := uintptr(unsafe.Pointer(&b[0])) - uintptr(unsafe.Pointer(&e.data[0]))
	if offset >= uintptr(len(e.data)) {
		return Ref{}
	}
	return Ref{e.at.Segment, e.at.Offset + uint32(offset), uint32(len(b))}
}

// ApplyStored is [State.Apply] for an entry that the State's [Storage] holds at that location. Jobs
// refer to their payloads and outputs within it. If quiet is set, the replies omit both, which
// spares a replica the reads.
func (s *State) ApplyStored(dst, entry []byte, at Ref, quiet bool) ([]byte, error) {
	if s.storage == nil {
		at = Ref{}
	}
	s.entry = applying{data: entry, at: at, quiet: quiet}
	dst, err := s.apply(dst, entry)
	if err == nil {
		err = s.entry.err
	}
	s.entry = applying{}
	return dst, err
}

// StoredBytes returns the total size of all payloads and outputs.
func (s *State) StoredBytes() int64 { return s.bytes[payload] + s.bytes[output] }

// setValue replaces a job's payload or output. It does not retain b.
func (s *State) setValue(j *job, which int, b []byte) {
	s.bytes[which] += int64(len(b) - j.size(which))
	at := s.entry.locate(b)
	if at.Segment == 0 {
		b = bytes.Clone(b)
	}
	j.set(which, b, at)
}

// value returns a job's payload or output while an entry is applied.
func (s *State) value(j *job, which int) []byte {
	b, err := j.load(s.storage, nil, which, 0)
	if err != nil {
		s.entry.err = err
	}
	return b
}
