package main

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestOldNewAndReformattedSchedulersSubmitOneRun(t *testing.T) {
	t.Parallel()
	client := startNodes(t, 1, 100*time.Millisecond).connect()
	before, err := client.Stats(t.Context())
	require.NoError(t, err)
	at := time.Now().UTC().Truncate(time.Hour).Add(2 * time.Hour)
	// Each letter is a scheduler: o is the old version, n the new version with the same crontab, r
	// the new version with a reformatted crontab, and c the new version with the canonical
	// spelling.
	for _, order := range []string{"onrc", "norc", "rno", "cnno"} {
		for _, who := range order {
			line := "0 * * * *" + map[rune]string{'o': "  ", 'n': "  ", 'r': "\t", 'c': " "}[who] + order + " x"
			if who == 'o' {
				id := fmt.Sprintf("cron-%s-%016x", at.Format("20060102T1504Z"), xxhash.Sum64String(line))
				_, err := client.Submit(t.Context(), wire.Job{ID: id, Queue: order, Payload: []byte("x"), Due: at})
				require.True(t, err == nil || errors.Is(err, wire.Conflict), err)
				continue
			}
			s, _, errs := newTestScheduler(t, client, line)
			require.NoError(t, s.submitDue(t.Context(), at))
			require.Empty(t, errs.String())
		}
	}
	var queues []string
	for j, err := range client.All(t.Context(), wire.List{After: before.Last, State: wire.Waiting}) {
		require.NoError(t, err)
		queues = append(queues, j.Queue)
	}
	require.Equal(t, []string{"onrc", "norc", "rno", "cnno"}, queues)
}
