package queue

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestSubmitDeduplicatesByIDAndRejectsExpiredRetry(t *testing.T) {
	r := newRig(t)
	first := wire.Submit{Job: testJob("a"), Since: r.at}
	index, err := wire.ReadIndex(r.apply(first))
	require.NoError(t, err)
	_, err = wire.ReadIndex(r.apply(first))
	require.Equal(t, &wire.Refusal{Word: wire.Exists, Index: index, State: wire.Waiting}, err)
	other := testJob("a")
	other.Payload = []byte("x")
	require.ErrorIs(t, r.submit(other), wire.Conflict)

	require.NoError(t, r.do(wire.Finish{ID: "a", Token: r.lease("w").Token}))
	r.pass(wire.Keep - time.Millisecond)
	require.ErrorIs(t, r.do(first), wire.Exists, "its payload is gone, its hash is not")
	r.pass(time.Millisecond)
	require.Nil(t, r.Get("a"))
	r.pass(time.Millisecond)
	require.ErrorIs(t, r.do(first), wire.Expired)
	require.NoError(t, r.submit(testJob("a")), "who does not say since when gets a new job")
}

func TestLeaseOrdersDueJobsByPriorityThenAge(t *testing.T) {
	r := newRig(t)
	for _, j := range []wire.Job{{ID: "later", Due: r.at.Add(time.Hour), Priority: 9}, {ID: "b"}, {ID: "c"}, {ID: "urgent", Priority: 1}} {
		j.Queue = "q"
		require.NoError(t, r.submit(j))
	}
	require.Equal(t, "urgent", r.lease("w").ID)
	require.Equal(t, "b", r.lease("w").ID)
	r.pass(time.Hour)
	require.Equal(t, "later", r.lease("w").ID)
	require.Equal(t, "urgent", r.lease("w").ID, "its lease has ended")
}

func TestOnlyLatestLeaseTokenIsAccepted(t *testing.T) {
	r := newRig(t)
	require.NoError(t, r.submit(testJob("a")))
	old := r.lease("w1")
	r.pass(time.Minute)
	require.NoError(t, r.do(wire.Renew{ID: "a", Token: old.Token, For: time.Minute}), "nobody else has it yet")
	require.Empty(t, r.lease("w2"))
	r.pass(time.Minute)
	now := r.lease("w2")
	require.Greater(t, now.Token, old.Token)
	require.ErrorIs(t, r.do(wire.Finish{ID: "a", Token: old.Token}), wire.Stale)
	require.ErrorIs(t, r.do(wire.Renew{ID: "a", Token: old.Token, For: time.Minute}), wire.Stale)
	done := wire.Finish{ID: "a", Token: now.Token, Output: []byte("42")}
	require.NoError(t, r.do(done))
	require.NoError(t, r.do(done), "the reply was lost")
	require.ErrorIs(t, r.do(wire.Finish{ID: "a", Token: now.Token, Failed: true}), wire.Stale)
	require.Equal(t, "42", string(r.Get("a").Output))
	require.ErrorIs(t, r.do(wire.Finish{ID: "a", Token: 0}), wire.Stale)
}

func TestFailedJobRetriesWithExponentialBackoff(t *testing.T) {
	r := newRig(t)
	j := testJob("a")
	j.Tries, j.Backoff = 3, time.Second
	require.NoError(t, r.submit(j))
	for _, pause := range []time.Duration{time.Second, 2 * time.Second} {
		require.NoError(t, r.do(wire.Finish{ID: "a", Token: r.lease("w").Token, Failed: true, Output: []byte("exit 1")}))
		r.pass(pause - time.Millisecond)
		require.Empty(t, r.lease("w"))
		r.pass(time.Millisecond)
	}
	r.lease("killed")
	r.pass(time.Minute)
	got := r.Get("a")
	require.Equal(t, wire.Failed, got.State)
	require.Equal(t, 3, got.Runs)
	require.Equal(t, `the lease of worker "killed" ended`, string(got.Output))

	require.NoError(t, r.do(wire.Retry{ID: "a"}))
	again := r.lease("w")
	require.Equal(t, "payload of a", string(again.Payload))
	require.Equal(t, 1, again.Runs)
	require.ErrorIs(t, r.do(wire.Retry{ID: "a"}), wire.Ended)
}

func TestCanceledJobCannotBeLeasedOrRenewed(t *testing.T) {
	r := newRig(t)
	require.ErrorIs(t, r.do(wire.Cancel{ID: "a"}), wire.NoJob)
	require.NoError(t, r.submit(testJob("a")))
	require.NoError(t, r.submit(testJob("b")))
	require.NoError(t, r.do(wire.Cancel{ID: "a"}))
	b := r.lease("w")
	require.Equal(t, "b", b.ID)
	require.NoError(t, r.do(wire.Cancel{ID: "b"}))
	require.ErrorIs(t, r.do(wire.Renew{ID: "b", Token: b.Token, For: time.Minute}), wire.Stale)
	r.pass(time.Hour)
	require.Empty(t, r.lease("w"))
	require.Empty(t, r.Queues())
}

func TestAListIsReadInPagesWithoutPayloads(t *testing.T) {
	r := newRig(t)
	for _, id := range strings.Split("abcdefg", "") {
		require.NoError(t, r.submit(testJob(id)))
	}
	require.NoError(t, r.do(wire.Finish{ID: "a", Token: r.lease("w").Token, Output: bytes.Repeat([]byte("x"), 5000)}))
	var got string
	q := wire.List{Count: 2, State: wire.Waiting}
	for pages := 1; ; pages++ {
		p := r.List(q)
		for _, j := range p.Jobs {
			require.Empty(t, j.Payload)
			got += j.ID
		}
		q.After = p.Next
		if p.Next == 0 {
			require.Equal(t, 3, pages)
			break
		}
	}
	require.Equal(t, "bcdefg", got)
	require.Len(t, r.List(wire.List{State: wire.Done}).Jobs[0].Output, wire.ListOutput)
	require.Empty(t, r.List(wire.List{Queue: "other"}))
}

func TestAnEntryThatCannotBeReadIsAnError(t *testing.T) {
	for _, entry := range []string{"short", "12345678*1\r\n$6\r\nFUTURE\r\n", "12345678*1\r\n$4\r\nPING\r\n", "12345678*1\r\n$9\r\nSUB"} {
		_, err := New().Apply(nil, []byte(entry))
		require.Error(t, err)
	}
	_, err := Read(strings.NewReader("*5\r\n$1\r\n1\r\n$1\r\n1\r\n$1\r\n1\r\n$1\r\n0\r\n$1\r\n7\r\n"))
	require.ErrorContains(t, err, "damaged")
	_, err = Read(strings.NewReader("*5\r\n$1\r\n9\r\n$1\r\n1\r\n$1\r\n1\r\n$1\r\n0\r\n$1\r\n0\r\n"))
	require.ErrorContains(t, err, "state of version 9: this program reads version 1")
}
