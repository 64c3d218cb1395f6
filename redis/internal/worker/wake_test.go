package worker

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/ctxtime"
)

// scriptedWake is the result of one Wake, and the milliseconds that it takes.
type scriptedWake struct {
	Woken
	takes time.Duration
	err   error
}

// dueQueue is a Queue whose Reserve asks for a wake every millisecond.
type dueQueue struct {
	script
	wakes       []scriptedWake
	starts      []int64 // of the wakes, in milliseconds
	longestWait time.Duration
}

func (q *dueQueue) Wake(context.Context) (Woken, error) {
	var next scriptedWake
	if n := len(q.starts); n < len(q.wakes) {
		next = q.wakes[n]
	} else {
		q.worker.stop()
	}

	q.starts = append(q.starts, time.Since(q.began).Milliseconds())
	time.Sleep(next.takes * time.Millisecond)
	return next.Woken, next.err
}

func (q *dueQueue) Reserve(ctx context.Context) (Job, error) {
	for ctxtime.Sleep(ctx, time.Millisecond) {
		began := time.Now()
		q.worker.WakeMore(ctx)
		q.longestWait = max(q.longestWait, time.Since(began))
	}
	return nil, ctx.Err()
}

func TestThePauseBetweenWakes(t *testing.T) {
	more := Woken{Any: true, More: true}
	noRoom := Woken{More: true}
	all := Woken{Any: true}
	for name, c := range map[string]struct {
		wakes []scriptedWake
		want  []int64
	}{
		"a second without a backlog":      {[]scriptedWake{{all, 5, nil}, {all, 5, nil}}, []int64{0, 1005, 2010}},
		"as long as the last wake":        {[]scriptedWake{{more, 5, nil}, {more, 500, nil}}, []int64{0, 10, 1010}},
		"at most a second":                {[]scriptedWake{{more, 5, nil}, {more, 9000, nil}}, []int64{0, 10, 10010}},
		"a second again after the rest":   {[]scriptedWake{{more, 5, nil}, {all, 5, nil}, {all, 5, nil}}, []int64{0, 10, 20, 1025}},
		"a second while there is no room": {[]scriptedWake{{noRoom, 5, nil}, {noRoom, 5, nil}, {noRoom, 5, nil}}, []int64{0, 10, 1015, 2020}},
		"a second after an error":         {[]scriptedWake{{more, 5, nil}, {Woken{}, 5, fault{kind: Temporary}}}, []int64{0, 10, 1015}},
	} {
		synctest.Test(t, func(t *testing.T) {
			q := &dueQueue{wakes: c.wakes}
			q.began = time.Now()
			q.worker = New(q, Options{Parallel: 1, Tries: 2, TTR: time.Minute, Wakes: true})

			require.NoError(t, q.worker.Run(t.Context()))
			require.Equal(t, c.want, q.starts, name)
			require.LessOrEqual(t, q.longestWait, maxWakeWait, name)
		})
	}
}
