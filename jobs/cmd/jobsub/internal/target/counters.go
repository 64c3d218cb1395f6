package target

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/internal/arglimit"
	"github.com/fdengine/fullduplex/internal/lanetrace"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/redis"
)

const (
	// counterTTL is how long a key outlasts its last batch, unless its counter is state.Counter.Lasting.
	counterTTL = 10 * time.Minute
	lastingTTL = lanetrace.Forever

	// probeTimeout limits reading a counter during a run or at its end.
	probeTimeout         = 2 * time.Second
	counterDeleteTimeout = time.Second
)

func ttlOf(c state.Counter) time.Duration {
	if c.Lasting {
		return lastingTTL
	}
	return counterTTL
}

func age(c state.Counter) time.Duration { return time.Since(time.Unix(c.Time, 0)) }

// counters returns the journal's counters for t whose keys may exist or deserve a warning.
// Unacknowledged batches renew a key, so it can outlive its TTL.
//
// These small keys, NAME:producer:*, remain after a killed or abandoned run. A resumed run treats the
// jobs of a deleted key as possibly lost.
func (t *server) counters() []state.Counter {
	if t.evidence == nil {
		return nil
	}
	return slices.DeleteFunc(t.evidence.Counters(t.name), func(c state.Counter) bool {
		return !warnsWhenExpired(c) && age(c) > 2*ttlOf(c)
	})
}

// warnsWhenExpired reports whether the jobs of c are at risk if its key can no longer be read.
func warnsWhenExpired(c state.Counter) bool {
	if c.Lasting {
		return c.Status != state.Checked
	}
	return c.Status == state.Outage
}

// reading is a counter together with the value of its key.
type reading struct {
	state.Counter
	found, denied bool
	record        lanetrace.Record
	upTo          int64 // without found: if not 0, the key was created again, and counts the later positions
}

// kept returns the position after which the server has none of the counter's acknowledged jobs.
func (r reading) kept() int64 {
	if r.record.Number > r.Number { // an unacknowledged batch has run, perhaps after a failover
		return r.record.Previous
	}
	return r.record.Number
}

// gaps returns the positions at which the key lacks acknowledged jobs, ascending. The last one is open
// at its end, unless a batch has recorded it.
func (r reading) gaps() []lanetrace.Gap {
	if !r.found {
		return []lanetrace.Gap{{To: cmp.Or(r.upTo, state.NoEnd)}}
	}
	if r.kept() < r.Number {
		return append(slices.Clone(r.record.Gaps), lanetrace.Gap{From: r.kept(), To: state.NoEnd})
	}
	return r.record.Gaps
}

// setBack reports whether the key exists and lacks acknowledged jobs.
func (r reading) setBack() bool { return r.found && len(r.gaps()) > 0 }

// vanished reports whether the key is missing although it cannot have expired. Its TTL starts when
// its batch runs, which can be a batch's timeout before the acknowledgment.
func (r reading) vanished() bool {
	return !r.found && !r.denied && age(r.Counter) < ttlOf(r.Counter)-redis.MaxProducerTimeout
}

// fails reports whether the key has vanished, and that fails the run. A run that leaves no job marks
// its counters as checked before it deletes their keys.
func (r reading) fails() bool { return r.Lasting && r.Status != state.Checked && r.vanished() }

// unproven reports whether there is reason to suspect a loss that the key can no longer prove.
func (r reading) unproven() bool {
	if r.found {
		return false
	}
	vanishedUnchecked := r.Status == state.Unchecked && r.vanished()
	return warnsWhenExpired(r.Counter) || vanishedUnchecked
}

// readScript returns the value of a counter's key. It writes first, so a replica refuses it, but a
// server at maxmemory does not. ARGV is the key's TTL in milliseconds, and the prefix that closes a
// lane, or nothing. The TTL of lastingTTL stands for none. A second run returns the same record.
const readScript = `local function expiry(ttl) if ttl ~= '1000000000000' then return 'PX', ttl end end
redis.call('PEXPIRE', KEYS[1], ARGV[1])
local held, closed = redis.call('GET', KEYS[1]), ARGV[2]
if held then redis.call('SET', KEYS[1], string.sub(held, 1, #closed) == closed and held or closed .. held, expiry(ARGV[1])) end
return held`

// readMode selects how readCounters reads.
type readMode struct {
	wait    bool            // wait through an outage
	primary bool            // accept only the answer of a primary, which needs EVAL and PEXPIRE
	closing map[string]bool // with primary: the keys of the lanes to close, which needs SET
}

// readCounters returns a reading for each of counters, and then one for each key that had vanished
// before a batch created it again.
func readCounters(ctx context.Context, client *redis.Client, counters []state.Counter, mode readMode) ([]reading, error) {
	readings := make([]reading, len(counters))
	err := inParallel(len(counters), func(i int) error {
		r, get := &readings[i], new(retryingCmd)
		r.Counter = counters[i]
		get.Reset("GET").Arg(r.Key)
		if mode.primary {
			prefix := ""
			if mode.closing[r.Key] {
				prefix = lanetrace.Closed
			}
			get.Reset("EVAL").Arg(readScript).Arg("1").Arg(r.Key).ArgInt(ttlOf(r.Counter).Milliseconds()).Arg(prefix).AllowReplay()
		}
		if !mode.wait {
			get.FailFast().WithTimeout(probeTimeout)
		}
		err := client.Do(ctx, get)
		r.denied = denied(err)
		if r.denied { // a run with Options.Plain need not have that permission
			return nil
		} else if err != nil {
			return err
		}
		value, err := get.Text()
		if err == nil {
			r.record, err = lanetrace.Parse(value)
		}
		// Earlier releases recreated the missing key of jobs with ids, which proves as little as its absence.
		recreated := r.Recreatable && r.record.Number > r.Number && r.record.Previous == 0
		r.found = err == nil && !recreated
		return nil
	})
	for i := range counters {
		if r := &readings[i]; r.found && r.Recreatable {
			before := reading{Counter: r.Counter}
			before.upTo, r.record.Gaps = cutVanished(r.record.Gaps)
			if before.upTo > 0 {
				readings = append(readings, before)
			}
		}
	}
	return readings, err
}

// cutVanished separates a gap from 0 from the others, and returns its end, or 0 if there is none. Its
// batch may have found the key missing, which does not prove a loss.
func cutVanished(gaps []lanetrace.Gap) (upTo int64, lost []lanetrace.Gap) {
	if len(gaps) > 0 && gaps[0].From == 0 {
		return gaps[0].To, gaps[1:]
	}
	return 0, gaps
}

// deleteCounters tries to delete the lasting keys of all runs, even if ctx is done. A failed batch that is
// still on its way will not run without its lane.
func (t *server) deleteCounters(ctx context.Context) {
	var keys []string
	if t.ordered != nil {
		keys = t.ordered.keys()
	}
	for _, c := range t.counters() {
		if c.Lasting {
			keys = append(keys, c.Key)
		}
	}
	slices.Sort(keys)
	keys = slices.Compact(keys)

	client := t.client
	if ctx.Err() != nil { // its connection may be blocked by an unanswered batch
		client = t.reader
	}
	perCommand := arglimit.Of(client)
	if t.usesManySlots() {
		perCommand = 1
	}
	commands := slices.Collect(slices.Chunk(keys, perCommand))
	_ = inParallel(len(commands), func(i int) error {
		deleteKeys(context.WithoutCancel(ctx), client, commands[i]...)
		return nil
	})
}

// deleteKeys tries to delete keys that do not expire. The right to DEL is optional, and that to PEXPIRE is not.
func deleteKeys(ctx context.Context, client *redis.Client, keys ...string) {
	if denied(client.Do(ctx, redis.Del(keys...).FailFast().WithTimeout(counterDeleteTimeout))) {
		_ = inParallel(len(keys), func(i int) error {
			return client.Do(ctx, redis.Build("PEXPIRE").Arg(keys[i]).Arg("0").FailFast().WithTimeout(counterDeleteTimeout))
		})
	}
}
