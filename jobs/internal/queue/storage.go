package queue

import (
	"bytes"
	"slices"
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
	// Load appends the bytes at ref to dst. If it fails, [State.Get] and [State.List] omit the
	// value without reporting an error, so their caller must check the Storage for failures.
	Load(dst []byte, ref Ref) ([]byte, error)
	// Pin keeps every value that the State currently refers to readable until release is called.
	Pin() (release func())
}

// A job's byte strings, called its values, are numbered in this order: the payload, the output, and
// then the output of each error. Parameters named "which" take these numbers.
const (
	payload = iota
	output
	fixedValues
)

func (j *job) values() int { return fixedValues + len(j.viewExtras().errors) }

// ref returns the location of the payload or output that the argument selects. A Segment of 0 means
// that it is in memory.
func (j *job) ref(which int) Ref {
	switch which {
	case payload:
		return j.payload
	case output:
		return j.view().output
	}
	return j.viewExtras().errors[which-fixedValues].output
}

// inMemory returns the selected payload or output, which must be held in memory. If it is the
// output of an error, it must not be empty.
func (j *job) inMemory(which int) []byte {
	if which < fixedValues {
		return j.viewExtras().memory[which]
	}
	return *j.viewExtras().errors[which-fixedValues].memory
}

func (j *job) setRef(which int, at Ref) {
	switch {
	case which == payload:
		j.payload = at
	case which >= fixedValues:
		j.editExtras().errors[which-fixedValues].output = at
	case at != j.ref(output):
		j.edit().output = at
	}
}

func (j *job) size(which int) int { return int(j.ref(which).Size) }

// set replaces one of the job's values, selected by which, with b. at is the location of b in
// storage. If at is zero, the job retains b in memory instead.
func (j *job) set(which int, b []byte, at Ref) {
	if at.Segment == 0 {
		at = Ref{Size: uint32(len(b))}
	} else {
		b = nil
	}
	j.setRef(which, at)
	if which >= fixedValues {
		e := &j.editExtras().errors[which-fixedValues]
		e.memory = nil
		if len(b) > 0 {
			e.memory = new(b)
		}
	} else if len(b) > 0 || j.inMemory(which) != nil {
		j.editExtras().memory[which] = b
	}
}

// load returns the selected payload or output without its first skip bytes. The result may be
// stored in buf.
func (j *job) load(from Storage, buf []byte, which, skip int) ([]byte, error) {
	switch ref := j.ref(which); {
	case ref.Size == 0:
		return nil, nil
	case ref.Segment == 0:
		return j.inMemory(which)[skip:], nil
	default:
		return from.Load(buf, Ref{ref.Segment, ref.Offset + uint32(skip), ref.Size - uint32(skip)})
	}
}

// currentEntry describes the entry that is being applied.
type currentEntry struct {
	data  []byte
	at    Ref
	quiet bool  // the caller discards the replies
	err   error // error from loading a value from the Storage
}

// locate returns the stored location of b if it is a part of the entry, or else zero.
func (e *currentEntry) locate(b []byte) Ref {
	if e.at.Segment == 0 || len(b) == 0 {
		return Ref{}
	}
	offset := uintptr(unsafe.Pointer(&b[0])) - uintptr(unsafe.Pointer(&e.data[0]))
	if offset >= uintptr(len(e.data)) {
		return Ref{}
	}
	return Ref{e.at.Segment, e.at.Offset + uint32(offset), uint32(len(b))}
}

// ApplyStored is like [State.Apply], for an entry that is stored in the State's [Storage] at the
// location at. Jobs then refer to their payloads and outputs inside the stored entry. If quiet is
// set, the replies omit leased jobs, so that a replica does not have to load their values.
func (s *State) ApplyStored(dst, entry []byte, at Ref, quiet bool) ([]byte, error) {
	if s.storage == nil {
		at = Ref{}
	}
	s.entry = currentEntry{data: entry, at: at, quiet: quiet}
	dst, err := s.apply(dst, entry)
	if err == nil {
		err = s.entry.err
	}
	s.entry = currentEntry{}
	return dst, err
}

// StoredBytes returns the total size of all payloads and outputs, including those of errors.
func (s *State) StoredBytes() int64 { return s.bytes[payload] + s.bytes[output] }

// setValue replaces a job's payload or output. It does not retain b.
func (s *State) setValue(j *job, which int, b []byte) {
	s.bytes[min(which, output)] += int64(len(b) - j.size(which))
	at := s.entry.locate(b)
	if at.Segment == 0 {
		b = bytes.Clone(b)
	}
	j.set(which, b, at)
}

// value returns a job's payload or output while an entry is applied. It may use buf.
func (s *State) value(buf []byte, j *job, which int) []byte {
	b, err := j.load(s.storage, buf, which, 0)
	if err != nil {
		s.entry.err = err
	}
	return b
}

// borrowValue is like the value method, but loads into a shared buffer that the next call may
// overwrite.
func (s *State) borrowValue(j *job, which int) []byte {
	s.loaded[which] = slices.Grow(s.loaded[which], j.size(which))
	return s.value(s.loaded[which], j, which)
}
