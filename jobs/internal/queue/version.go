package queue

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/fdengine/fullduplex/jobs/internal/rules"
	"github.com/fdengine/fullduplex/proto/resp"
)

// ErrNewerVersion matches the error for an entry or snapshot from a later release.
var ErrNewerVersion = errors.New("a later version of jobd wrote it")

// ErrBadSnapshot means that a snapshot could not be read to its end. The error also wraps the cause.
var ErrBadSnapshot = errors.New("not a jobd snapshot or backup, or damaged")

// These constants determine the result of replaying a log, so they are part of the stored format.
// Changing one requires a new cluster version. Durations are in milliseconds.
const (
	defaultTries   = 16
	defaultBackoff = 1000
	maxBackoff     = 60 * 60 * 1000
	keepEnded      = 15 * 60 * 1000
	keepFailed     = 7 * 24 * 60 * 60 * 1000
	maxLeased      = 4 << 20 // bytes at which a lease reply or a list page takes no more jobs; see leasedSize
	timersPerEntry = 10_000

	// Since version 2.
	leaseGrace = 10 * 1000     // time for a worker to reconnect and renew after an outage
	clockSkew  = 5 * 60 * 1000 // tolerated clock difference between a submitter and the leader

	// Since version 3.
	timeoutGrace = 1000 // time for a worker to report a timeout itself, with the run's output
	bulkChanges  = 1000 // jobs changed per step of a bulk request
	bulkVisits   = 100_000
	maxPaused    = 10_000
	maxReceipts  = 1 << 15

	// Since version 4.
	maxErrors  = 5
	errorSize  = 1 << 10 // bytes kept from the end of a failed run's output
	maxLimited = 10_000
	rateBurst  = 100 // how early a job may start under a rate limit; longer than the leader's tick interval

	// Since version 5.
	recordOverhead = 320 // bytes of a record's numbers and framing in a reply
)

// Header is the start of a log entry. Zero or more requests follow it, encoded by package wire.
type Header struct {
	Now     time.Time // everything in the entry happens at this time
	Version int       // cluster version; every replica must support it
	// Resume marks the time since the previous entry as an outage or a clock jump. That time does
	// not count against leases or retention. Version 1 ignores Resume.
	Resume bool
}

// Append appends the header to dst. From version 2 on, two RESP integers follow the time. They
// are not requests, so a version 1 replica stops instead of diverging.
func (h Header) Append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(h.Now.UnixMilli()))
	if h.Version < 2 {
		return dst
	}
	dst = strconv.AppendInt(append(dst, ':'), int64(h.Version), 10)
	if h.Resume {
		return append(dst, "\r\n:1\r\n"...)
	}
	return append(dst, "\r\n:0\r\n"...)
}

// AppendEntry appends the [Header] of an entry of the newest version.
func AppendEntry(dst []byte, now time.Time) []byte {
	return Header{Now: now, Version: rules.Newest}.Append(dst)
}

// readHeader returns the header of an entry and a reader of its requests.
func readHeader(entry []byte) (h Header, r resp.Reader, err error) {
	if len(entry) < 8 {
		return h, r, fmt.Errorf("an entry of %d bytes", len(entry))
	}
	h = Header{Now: time.UnixMilli(int64(binary.BigEndian.Uint64(entry))), Version: 1}
	r = resp.NewReader(entry[8:])
	if len(entry) == 8 || entry[8] != ':' {
		return h, r, nil
	}
	version, err := r.Int()
	if err != nil {
		return h, r, err
	}
	if version > rules.Newest {
		return h, r, fmt.Errorf("entry of version %d: %w", version, ErrNewerVersion)
	}
	resume, err := r.Int()
	h.Version, h.Resume = int(version), resume != 0
	return h, r, err
}

// Version returns the cluster version whose rules the State follows. It is the highest version
// among the applied entries, so replaying an old log gives the original results.
func (s *State) Version() int { return s.version }

func (s *State) upgrade(to int) {
	if s.version < 2 && s.last > 0 {
		// Version 1 recorded neither how recent the deleted jobs were (s.horizon) nor when a job
		// ended (j.seen), so derive both from the retention periods.
		s.horizon = s.now - keepEnded
		s.updateTimers(endedList, func(j *job) { j.seen = s.timeOf(j) - s.retention(j.state) })
	}
	s.version = to
}
