package redis

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// movingAddress is a client with one Addr, which leads to the primary of two servers. Its shared
// connection is open, and the group exists.
type movingAddress struct {
	t              *testing.T
	former, latest *testserver.Redis
	address        *relay.Relay
	client         *Client
}

// newMovingAddress lets the client's user do all but what the ACL rules deny.
func newMovingAddress(t *testing.T, rules ...string) *movingAddress {
	topologyTest(t)
	m := &movingAddress{t: t}
	m.former, m.latest = testserver.StartReplicated(t)
	for _, s := range []*testserver.Redis{m.former, m.latest} {
		s.Text(append(strings.Fields("ACL SETUSER app on >secret ~* +@all"), rules...)...)
	}
	m.former.Text("XGROUP", "CREATE", "jobs", "workers", "0", "MKSTREAM")

	m.address = relay.Start(t, m.former.Addr(), relay.Options{})
	m.client = connect(t, Options{Addr: m.address.Addr(), Username: "app", Password: "secret"})
	require.NoError(t, m.client.Ping(bg))
	return m
}

// failOver leaves the shared connection at a replica that receives no further write.
func (m *movingAddress) failOver() {
	require.NoError(m.t, m.former.Replicated(1))
	m.latest.Text("REPLICAOF", "NO", "ONE")
	m.address.SetBackend(m.latest.Addr())
	demote(m.t, m.former)
}

// changeFormer runs a write on the demoted server alone.
func (m *movingAddress) changeFormer(words ...string) {
	m.former.Text("CONFIG", "SET", "replica-read-only", "no")
	require.NoError(m.t, second(m.former.Do(words...)))
	m.former.Text("CONFIG", "SET", "replica-read-only", "yes")
}

// reserveAfterFailover adds jobs that only the new primary has, and reserves the first.
func (m *movingAddress) reserveAfterFailover(jobs int) (*StreamConsumer, *Job) {
	m.failOver()
	for i := range jobs {
		m.latest.Text("XADD", "jobs", fmt.Sprint(i+1, "-0"), "n", "new")
	}
	consumer := consume(m.t, m.client, "me", batchOf(jobs))
	return consumer, reserveJob(m.t, consumer)
}

// pendingAtLatest returns the new primary's pending entries that have been idle for so long.
func (m *movingAddress) pendingAtLatest(idle time.Duration) []XPendingExt {
	witness := connect(m.t, Options{Addr: m.latest.Addr()})
	list, err := witness.XPendingExt(bg, XPendingExtArgs{Stream: "jobs", Group: "workers", Start: "-", End: "+", Count: 10, Idle: idle})
	require.NoError(m.t, err)
	return list
}

// Whatever a demoted server knows of a job, it cannot end the reservation.
func TestADemotedServerTakesNoReservation(t *testing.T) {
	topologyTest(t)
	for name, writes := range map[string][]string{
		"no entry":      nil,
		"no group":      {"XGROUP DESTROY jobs workers"},
		"another owner": {"XADD jobs 1-0 n old", "XCLAIM jobs workers rival 0 1-0 RETRYCOUNT 1 FORCE JUSTID"},
		"another count": {"XADD jobs 1-0 n old", "XCLAIM jobs workers me 0 1-0 RETRYCOUNT 0 FORCE JUSTID"},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMovingAddress(t)
			_, job := m.reserveAfterFailover(1)
			for _, write := range writes {
				m.changeFormer(strings.Fields(write)...)
			}

			require.NoError(t, job.Touch(bg))
		})
	}
}

func TestReleaseReachesTheNewPrimary(t *testing.T) {
	m := newMovingAddress(t)
	_, job := m.reserveAfterFailover(1)

	require.NoError(t, job.Release(bg))
	require.Len(t, m.pendingAtLatest(time.Hour), 1)
}

func TestCloseReleasesAtTheNewPrimary(t *testing.T) {
	m := newMovingAddress(t)
	consumer, _ := m.reserveAfterFailover(3)

	require.NoError(t, consumer.Close())
	require.Len(t, m.pendingAtLatest(time.Hour), 2)
}

func TestADemotedServerDropsNoPrefetchedEntry(t *testing.T) {
	m := newMovingAddress(t)
	consumer, _ := m.reserveAfterFailover(2)
	time.Sleep(150 * time.Millisecond) // the second entry now needs a claim

	ctx, cancel := context.WithTimeout(bg, 20*time.Second)
	defer cancel()
	job, err := consumer.Reserve(ctx)
	require.NoError(t, err)
	require.Equal(t, "2-0", job.ID)
	require.Equal(t, 1, job.Deliveries)
	require.Zero(t, consumer.Stats().Trimmed)
}

func TestAckReachesTheNewPrimary(t *testing.T) {
	topologyTest(t)
	for name, c := range map[string]struct{ rule, write string }{
		"another entry": {"+eval", "XADD jobs 1-0 n old"},
		"not pending":   {"-eval", "XADD jobs 1-0 n old"},
		"no group":      {"-eval", "XGROUP DESTROY jobs workers"},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMovingAddress(t, c.rule)
			_, job := m.reserveAfterFailover(1)
			m.changeFormer(strings.Fields(c.write)...)

			require.NoError(t, job.Ack(bg))
			require.Empty(t, m.pendingAtLatest(0))
		})
	}
}

// A repeat after a lost reply has no Touch before it.
func TestTheScriptsOfAWorkerReachTheNewPrimary(t *testing.T) {
	topologyTest(t)
	bury := func(j *workerJob) error { return j.sendLetter(bg, deadJobs, "why") }
	for name, send := range map[string]func(*workerJob) error{
		"park":                 func(j *workerJob) error { return j.sendParking(bg, time.Hour, 1) },
		"dead":                 bury,
		"dead, another holder": bury,
	} {
		t.Run(name, func(t *testing.T) {
			m := newMovingAddress(t)
			consumer, job := m.reserveAfterFailover(1)
			if strings.HasSuffix(name, "holder") {
				m.changeFormer("XADD", "jobs", job.ID, "n", "old")
				m.changeFormer("XCLAIM", "jobs", "workers", "rival", "0", job.ID, "FORCE", "JUSTID")
			}
			queue := &workerQueue{options: parkingWorker(m.client, nil), consumer: consumer}
			queue.options.Options.Name = "me"

			require.NoError(t, send(&workerJob{queue: queue, job: job}))
			require.Empty(t, m.pendingAtLatest(0))
			require.Equal(t, 1, m.latest.Int("EXISTS", parkedJobs, deadJobs))
		})
	}
}

// A consumer that gets no new job writes nothing, and must still scan the new primary.
func TestAnIdleConsumerScansTheNewPrimary(t *testing.T) {
	m := newMovingAddress(t)
	m.former.Text("XADD", "jobs", "1-0", "n", "new")
	require.NoError(t, second(m.former.Do("XREADGROUP", "GROUP", "workers", "rival", "STREAMS", "jobs", ">")))
	m.failOver()
	require.NoError(t, second(m.latest.Do("XCLAIM", "jobs", "workers", "rival", "0", "1-0", "IDLE", "7200000", "JUSTID")))

	require.Equal(t, "1-0", reserveJob(t, consume(t, m.client, "me", batchOf(1))).ID)
}

func TestWithoutAPrimaryNoLossIsReported(t *testing.T) {
	m := newMovingAddress(t, "-eval")
	options := Options{Addr: m.address.Addr(), Username: "app", Password: "secret"}
	options.Engine.MaxOutage = time.Second
	m.client = connect(t, options)
	require.NoError(t, m.client.Ping(bg))
	_, job := m.reserveAfterFailover(1)
	m.address.SetBackend(m.former.Addr())

	for _, call := range []func(context.Context) error{job.Touch, job.Release, job.Ack} {
		err := call(bg)
		require.Error(t, err)
		require.NotErrorIs(t, err, ErrReservationLost)
	}
}

// refusingProxy passes on a replica's refusal of XACK without a retry.
type refusingProxy struct{ *Client }

func (c refusingProxy) Do(ctx context.Context, cmd fdengine.Command) error {
	if plain, ok := cmd.(*Cmd); ok && plain.Name() == "XACK" {
		return &ServerError{Code: "READONLY", Message: "You can't write against a read only replica."}
	}
	return c.Client.Do(ctx, cmd)
}

func TestARefusedCheckProvesNoLoss(t *testing.T) {
	s, client := withJobs(t, 1)
	job := reserveJob(t, consume(t, refusingProxy{client}, "me", batchOf(1)))
	require.Equal(t, 1, s.Int("XACK", "jobs", "workers", job.ID))

	require.Equal(t, "READONLY", codeOf(job.Touch(bg)))
}

// A server that only lags cannot show a later delivery, so that needs no write.
func TestALossToARivalIsReportedWhileWritesAreRefused(t *testing.T) {
	topologyTest(t)
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	client := connect(t, Options{Addr: s.Addr()})
	addJobs(t, client, 0, 1)
	job := reserveJob(t, consume(t, client, "me", batchOf(1)))
	require.NoError(t, second(s.Do("XCLAIM", "jobs", "workers", "rival", "0", job.ID)))
	s.Text("CONFIG", "SET", "min-replicas-to-write", "1")

	require.ErrorIs(t, job.Touch(bg), ErrReservationLost)
}

// The check for a primary costs nothing while jobs are held, and one command for all the entries of a read.
func TestOnlyALossIsCheckedAtThePrimary(t *testing.T) {
	s, client := withJobs(t, 40)
	consumer := consume(t, client, "me", batchOf(20))
	job := reserveJob(t, consumer)
	require.NoError(t, job.Touch(bg))
	require.NotContains(t, s.Text("INFO", "commandstats"), "cmdstat_xack")

	for _, stats := range []string{"cmdstat_xack:calls=1,", "cmdstat_xack:calls=2,"} {
		require.NoError(t, second(s.Do("XGROUP", "DELCONSUMER", "jobs", "workers", "me")))
		time.Sleep(150 * time.Millisecond) // the prefetched entries now need a claim
		addJobs(t, client, 0, 1)
		reserveJob(t, consumer)
		require.Contains(t, s.Text("INFO", "commandstats"), stats)
	}
}

// A user who may not send the check still learns of a loss.
func TestALossIsReportedWithoutXAck(t *testing.T) {
	m := newMovingAddress(t, "-xack")
	addJobs(t, m.client, 0, 1)
	job := reserveJob(t, consume(t, m.client, "me", batchOf(1)))
	require.Equal(t, 1, m.former.Int("XACK", "jobs", "workers", job.ID))

	require.ErrorIs(t, job.Touch(bg), ErrReservationLost)
}
