package queue

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/rules"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func (r *rig) applyVersion1(q wire.Request) []byte {
	reply, err := r.Apply(nil, q.Append(Header{Now: r.at, Version: 1, Resume: true}.Append(nil)))
	require.NoError(r.t, err)
	return reply
}

func TestDocumentedDefaultsMatchNewestVersion(t *testing.T) {
	require.Equal(t, []int{maxErrors, errorSize}, []int{wire.MaxErrors, wire.ListOutput})
	require.Equal(t, []int64{defaultTries, defaultBackoff, maxBackoff, keepEnded, keepFailed}, []int64{
		wire.DefaultTries, wire.DefaultBackoff.Milliseconds(), wire.MaxBackoff.Milliseconds(),
		wire.Keep.Milliseconds(), wire.KeepFailed.Milliseconds(),
	})
}

func TestVersion1EntriesReplayByVersion1Rules(t *testing.T) {
	r := newRig(t)
	old := wire.Submit{Job: testJob("old"), Since: r.at.Add(-time.Hour)}
	require.ErrorIs(t, wire.ReadOK(r.applyVersion1(old)), wire.Expired)
	r.applyVersion1(wire.Submit{Job: wire.Job{ID: "a", Queue: "q", Tries: wire.MaxTries + 1}})
	require.NotNil(t, r.Get("a"), "limits are checked on arrival, not at replay")
	require.Equal(t, 1, saved(t, r.State).Version())
	require.ErrorIs(t, r.do(old), wire.Expired, "version 1 may have forgotten it")
	require.Equal(t, rules.Newest, saved(t, r.State).Version())

	_, err := r.Apply(nil, Header{Now: r.at, Version: rules.Newest + 1}.Append(nil))
	require.ErrorIs(t, err, ErrNewerVersion)
}

func TestFormat1SnapshotAcceptsNewFieldsAndDetectsCorruption(t *testing.T) {
	r := newRig(t)
	r.applyVersion1(wire.Submit{Job: testJob("a")})
	var b strings.Builder
	require.NoError(t, r.Snapshot().Write(&b))
	s, err := Read(strings.NewReader(strings.Replace(b.String(), "*5\r\n*14", "*6\r\n*14", 1) + "$3\r\nnew\r\n"))
	require.NoError(t, err)
	require.Equal(t, r.Get("a"), s.Get("a"))
	_, err = Read(strings.NewReader(strings.Replace(b.String(), "payload", "paylOad", 1)))
	require.ErrorContains(t, err, "damaged")
}

func TestBackupDetectsEveryBitFlipAndTruncation(t *testing.T) {
	r := newRig(t)
	require.NoError(t, r.submit(testJob("a")))
	r.leaseAs("x", 1, true)
	var b bytes.Buffer
	require.NoError(t, r.Snapshot().WriteBackup(&b))
	for at := range b.Len() {
		_, err := Read(bytes.NewReader(b.Bytes()[:at]))
		require.Error(t, err, "cut at %d", at)
		for bit := range 8 {
			damaged := bytes.Clone(b.Bytes())
			damaged[at] ^= 1 << bit
			_, err := Read(bytes.NewReader(damaged))
			require.Error(t, err, "byte %d, bit %d", at, bit)
		}
	}
}

// Version 3 entries must record no job history, because a version 3 node cannot read the snapshot
// fields that hold it.
func TestVersion3RecordsNoHistory(t *testing.T) {
	r := newRig(t)
	for _, q := range []wire.Request{
		wire.Submit{Job: testJob("a")}, wire.Lease{Queue: "q", Count: 1, For: time.Minute}, wire.Finish{ID: "a", Token: 2, Failed: true},
		wire.Submit{Job: testJob("b")}, wire.Cancel{ID: "b"},
	} {
		_, err := r.Apply(nil, q.Append(Header{Now: r.at, Version: 3}.Append(nil)))
		require.NoError(t, err)
	}
	var b strings.Builder
	require.NoError(t, r.Snapshot().Write(&b))
	require.Equal(t, 2, strings.Count(b.String(), "*8\r\n*14\r\n"))
	r.restart()
	r.pass(time.Second)
	require.NoError(t, r.do(wire.Finish{ID: "a", Token: r.lease("w").Token, Failed: true, Output: []byte("again")}))
	r.restart()
	j := r.Get("a")
	require.Equal(t, []time.Time{{}, {}, r.at, {}}, []time.Time{j.Submitted, j.FailingSince, j.Started, r.Get("b").Ended})
	require.Equal(t, []wire.RunError{{Run: 2, At: r.at, Worker: "w", Output: []byte("again")}}, j.Errors)
	require.Equal(t, 1, r.Queues()[0].Retrying)
}

func TestTheReasonOfAFailureSurvivesASnapshot(t *testing.T) {
	r := newRig(t)
	require.NoError(t, r.submit(testJob("a")))
	failure := wire.Finish{ID: "a", Token: r.lease("w").Token, Failed: true, Output: []byte("log")}
	require.NoError(t, r.do(wire.WithReason{Request: failure, Reason: "signal: killed"}))
	r.restart()
	require.Equal(t, []wire.RunError{{Run: 1, At: r.at, Worker: "w", Output: []byte("log"), Reason: "signal: killed"}}, r.Get("a").Errors)
}
