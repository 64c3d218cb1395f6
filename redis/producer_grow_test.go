package redis

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/batcher"
	"github.com/fdengine/fullduplex/redis/internal/lane"
)

const (
	slowRoundTrip = 20 * time.Millisecond
	timePerWord   = 20 * time.Microsecond
	cutEvery      = 7 // requests
)

// slowLink passes the requests of a scripted server to a real one. A bubble's clock stands still during
// that exchange, so the client sees only the delays above, whatever the machine's speed.
type slowLink struct {
	t *testing.T

	mu struct {
		sync.Mutex
		conn     net.Conn
		requests int
	}
}

// dialSlowLink connects to the real server, and logs in as the user "app".
func dialSlowLink(t *testing.T, addr string) *slowLink {
	conn, err := net.Dial("tcp", addr)
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	l := &slowLink{t: t}
	l.mu.conn = conn
	require.Equal(t, "+OK\r\n", string(l.forward(nil, scripted.Request{Args: []string{"AUTH", "app", "secret"}}).Reply))
	return l
}

func (l *slowLink) forward(_ *scripted.ServerConn, r scripted.Request) scripted.Action {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.requests++
	a := scripted.Action{Delay: slowRoundTrip + time.Duration(len(r.Args))*timePerWord, DropAfter: l.mu.requests%cutEvery == 0}
	_, err := l.mu.conn.Write(scripted.AppendRequest(nil, r.Args...))
	scanner, piece := resp.NewScanner(resp.Limits{}), make([]byte, 4096)
	for size := 0; size == 0 && err == nil; {
		var n int
		if n, err = l.mu.conn.Read(piece); err == nil {
			a.Reply = append(a.Reply, piece[:n]...)
			size, _, _, err = scanner.Next(a.Reply)
		}
	}
	assert.NoError(l.t, err)
	return a
}

// Only the option lets batches grow, and no request grows with them. Each call keeps its
// place and its own result, also if the connection is cut.
func TestBatchesGrowOnASlowLinkOnlyIfAsked(t *testing.T) {
	t.Parallel()
	jobs := sized(40, 100) * lane.MaxCalls
	s := start(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "app", "on", ">secret", "~jobs*", "+eval", "+get", "+set", "+pexpire", "+rpush")
	script := NewScript("BATCH.size = (BATCH.size or 0) + 1 return redis.call('RPUSH', KEYS[1], ARGV[1]) .. ' ' .. BATCH.size")
	for _, grow := range []bool{false, true} {
		s.Text("FLUSHALL")
		var places []int // of each job within its request
		var batches uint64
		bubble(t, scripted.Options{Script: dialSlowLink(t, s.Addr()).forward}, Options{}, func(t *testing.T, r *rig) {
			p, err := NewScriptProducer(r.Client, script, ProducerOptions{Key: "jobs", Lanes: 1, GrowBatches: grow})
			require.NoError(t, err)
			for i := range jobs {
				require.NoError(t, p.RunAsync(bg, func(reply Reply, err error) {
					assert.NoError(t, err)
					var length, place int
					text, _ := reply.Text()
					_, _ = fmt.Sscan(text, &length, &place)
					assert.Equal(t, i+1, length)
					places = append(places, place)
				}, []string{"jobs"}, strconv.Itoa(i)))
			}
			require.NoError(t, second(p.Shutdown(bg)))
			require.NotZero(t, p.Stats().Deduplicated)
			batches = p.Stats().Batches
		})
		require.Len(t, places, jobs)
		require.Equal(t, jobs, s.Int("LLEN", "jobs"))
		require.Equal(t, lane.MaxCalls, slices.Max(places))
		require.Equal(t, grow, int(batches) < jobs/lane.MaxCalls)
	}
}

// growingStream replaces the producer of r by one whose batches have four parts, and returns a function that sends
// partsJobs as partsRig.send does.
func (r *partsRig) growingStream() func(before func(part, sends int) partFault) (ids []string, errs []error) {
	p, err := NewStreamProducer(r.client, ProducerOptions{Key: "jobs", Lanes: 1, GrowBatches: true})
	require.NoError(r.t, err)
	r.t.Cleanup(func() { _ = p.Close(); <-p.Done() })
	p.sender.useParts(r.tracer.Budget())
	require.True(r.t, p.sender.Prepare(bg, 0))

	return func(before func(part, sends int) partFault) (ids []string, errs []error) {
		r.lock.Lock() // holds the first job up, until the others are queued
		r.before = before
		for _, job := range partsJobs {
			require.NoError(r.t, p.AddAsync(bg, func(id string, err error) { ids, errs = append(ids, id), append(errs, err) }, "job", job))
			pollUntil(r.t, func() bool { return p.Stats().Batches == 1 })
		}
		r.lock.Unlock()

		require.NoError(r.t, second(p.Shutdown(bg)))
		require.EqualValues(r.t, 2, p.Stats().Batches)
		return ids, errs
	}
}

func (r *partsRig) entryIDs() (ids []string) {
	for _, entry := range r.do("XRANGE", "jobs", "-", "+").([]any) {
		ids = append(ids, entry.([]any)[0].(string))
	}
	return ids
}

// The first send of each part meets each fault, in every combination.
func TestAGrownBatchKeepsTheIDsOfItsEntries(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	faults := []partFault{passPart, muteLink, runAndCut}
	for n := range 3 * 3 * 3 {
		first := [4]partFault{faults[n%3], faults[n/3%3], faults[n/9], runAndCut}
		t.Run(fmt.Sprint(first), func(t *testing.T) {
			r := newPartsRig(t, resetProducerRig(t, s, streamForm), ProducerOptions{})
			ids, errs := r.growingStream()(func(part, sends int) partFault {
				if sends == 0 {
					return first[part]
				}
				return passPart
			})

			require.NoError(t, errors.Join(errs...))
			require.Equal(t, partsJobs, r.stored())
			require.Equal(t, r.entryIDs(), ids)
		})
	}
}

func TestAGrownBatchThatStopsKeepsTheIDsOfItsLeadingEntries(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	for name, set := range map[string]func(*partsRig, bool){"OOM": (*partsRig).setFull, "WRONGTYPE": (*partsRig).setWrongType} {
		t.Run(name, func(t *testing.T) {
			r := newPartsRig(t, resetProducerRig(t, s, streamForm), ProducerOptions{})
			ids, errs := r.growingStream()(func(part, _ int) partFault {
				if part >= 2 {
					set(r, part == 2)
				}
				return passPart
			})

			r.requireLeading(errs[1:], 4, fdengine.Answered)
			require.ErrorContains(t, errs[5], name)
			require.Equal(t, append(r.entryIDs(), "", "", "", ""), ids)
		})
	}
}

// Each part stores the ids of the parts before it again.
func TestTheIDsOfAStreamLimitItsParts(t *testing.T) {
	t.Parallel()
	c := connect(t, Options{Addr: start(t, testserver.RedisOptions{}).Addr()})
	p, err := NewStreamProducer(c, ProducerOptions{Key: "jobs", Lanes: 1, GrowBatches: true})
	require.NoError(t, err)
	defer p.Close()

	limit := p.sender.limit
	for range 4 {
		d := delivery{parts: make([]part, limit.Parts())}
		d.content.Jobs = len(d.parts) * limit.PartJobs
		d.result.IDs = slices.Repeat([]string{"1799436149639-10"}, d.content.Jobs)
		p.sender.resize(&d, batcher.Result{RoundTrip: slowRoundTrip})
	}
	require.Equal(t, 8, limit.Parts())
}
