package redis

import (
	"context"
	"errors"
	"iter"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/internal/queueset"
)

// The sorted set can lack a queue that has jobs: it may be deleted, evicted, or rolled back by a failover
// or a restart. One worker then scans the keys for the set's streams. It notices the first two by a member that
// is never due, and the others by the server's replication id. A scan every hour covers any other cause.

const (
	scanAgainAfter = time.Hour
	// scanLease is how long the other workers leave a scan to one that may have crashed.
	scanLease = 30 * time.Second
	// failedScanPause follows a scan that has failed.
	failedScanPause = 5 * time.Second
)

// wholeMember is that member. No queue has a name with braces.
const wholeMember = "{whole}"

// claimScan returns the server's replication id after a space if the caller must scan, and otherwise "".
var claimScan = NewScript(queueset.Prelude + defineHistory + `local whole = redis.call('ZADD', names, 'NX', '2e15', '` + wholeMember + `') == 0
if whole and redis.call('GET', KEYS[2]) == history then return '' end
redis.call('SET', KEYS[2], history, 'PX', ARGV[1])
return ' ' .. history`)

// recordScan stores the replication id ARGV[1] for ARGV[2] milliseconds.
var recordScan = NewScript(queueset.Prelude + `redis.call('SET', KEYS[2], ARGV[1], 'PX', ARGV[2])
return 0`).AllowReplay()

func (s *queueSet) ClaimRebuild(ctx context.Context) (bool, error) {
	cmd := claimScan.Eval([]string{s.keys.Names(), s.keys.Scanned()}, scanLease.Milliseconds())
	if err := s.options.Client.Blocking(ctx, cmd); err != nil {
		return false, s.wrap(err)
	}

	reply, err := cmd.Text()
	history, claimed := strings.CutPrefix(reply, " ")
	if claimed {
		s.history = history
	}
	return claimed, s.wrap(err)
}

func (s *queueSet) Rebuild(ctx context.Context) error {
	valid := scanAgainAfter
	err := s.announceStreams(ctx)
	if err != nil {
		valid = failedScanPause
	}

	// A worker that stops must not leave the others to wait for its lease.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	cmd := recordScan.Eval([]string{s.keys.Names(), s.keys.Scanned()}, s.history, valid.Milliseconds())
	return s.wrap(errors.Join(err, s.options.Client.Do(ctx, RefusedWhole{cmd})))
}

// announceStreams announces each queue that has a stream, also those that it finds before an error.
func (s *queueSet) announceStreams(ctx context.Context) error {
	var found []string
	var failed error
	for key, err := range s.options.Client.scanOwn(ctx, string(s.keys)+":{", ScanArgs{Match: "*}", Type: "stream"}) {
		failed = err
		if queue, ok := s.keys.QueueOf(key); ok {
			found = append(found, queue)
		}
	}

	if len(found) == 0 {
		return failed
	}
	return errors.Join(failed, announce(ctx, s.options.Client, s.keys, found...))
}

// scanOwn yields the keys that begin with start, and whose rest matches a.Match. Like start, they lack the prefix that an
// interceptor adds. The scan stays within that prefix, so it bypasses the interceptors, which may refuse any SCAN.
func (c *Client) scanOwn(ctx context.Context, start string, a ScanArgs) iter.Seq2[string, error] {
	stored := start
	if c.hooks != nil {
		stored = c.hooks.rewriteKey(start)
		c = c.withHooks(c.hooks.tracer, nil)
	}
	a.Match = literalPattern(stored) + a.Match

	return func(yield func(string, error) bool) {
		for key, err := range c.ScanIter(WithPrimary(ctx), a) {
			if rest, ok := strings.CutPrefix(key, stored); ok {
				key = start + rest
			}
			if !yield(key, err) {
				return
			}
		}
	}
}

// literalPattern returns the glob pattern that matches only its argument.
var literalPattern = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`, `]`, `\]`).Replace
