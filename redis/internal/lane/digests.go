package lane

import (
	"sync"
	"time"
)

const (
	// maxDigests bounds the memory of Digests. Redis 7.4 keeps 500 scripts of EVAL.
	maxDigests = 256
	// A server that has lost its scripts maxMisses times in a row gets their source for missPause, because each
	// miss costs a round trip.
	maxMisses = 3
	missPause = time.Minute
)

// Digests has the scripts that one server has run, and so probably still has. The zero value is empty. It is
// safe for concurrent use.
type Digests struct {
	mu struct {
		sync.Mutex
		known  map[Source]string
		denied bool // see SetDenied
		misses int  // since the last hit
		resume time.Time
	}
}

// Of returns the digest by which a request should name s, or "" if it should carry s.
func (d *Digests) Of(s Source, now time.Time) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.denied || now.Before(d.mu.resume) {
		return ""
	}
	return d.mu.known[s]
}

// Ran records that the server has run s from its source.
func (d *Digests) Ran(s Source) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.known[s] != "" {
		return
	}

	if d.mu.known == nil || len(d.mu.known) == maxDigests {
		d.mu.known = map[Source]string{}
	}
	d.mu.known[s] = s.Digest()
}

// Hit records that the server has run a script by its digest.
func (d *Digests) Hit() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.misses = 0
}

// Missed records that the server has refused a digest. A restart, a failover or SCRIPT FLUSH takes all scripts,
// and the requests that were in flight then count as one miss.
func (d *Digests) Missed(now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.known == nil {
		return
	}

	d.mu.known = nil
	d.mu.misses++
	if d.mu.misses >= maxMisses {
		d.mu.resume = now.Add(missPause)
	}
}

// SetDenied records whether the user has lost the permission for EVALSHA since its lanes were probed.
func (d *Digests) SetDenied(denied bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.denied = denied
}
