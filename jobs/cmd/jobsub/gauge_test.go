package main

import (
	"bytes"
	"compress/gzip"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

func TestProgressCountsSettledJobsAtThisRunsRate(t *testing.T) {
	t.Parallel()
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	_, err := z.Write([]byte(strings.Repeat("a job\n", 2000)))
	require.NoError(t, err)
	require.NoError(t, z.Close())
	const second = time.Second
	for name, c := range map[string]struct {
		input   string
		options submit.Options
		account submit.Account
		share   float64
		left    time.Duration
	}{
		"read ahead": {strings.Repeat("a job\n", 2000), submit.Options{}, submit.Account{Accepted: 300, Answered: 200, Lines: 300}, 0.1, 90 * second},
		"compressed": {packed.String(), submit.Options{}, submit.Account{Accepted: 200, Answered: 200, Lines: 200}, 0.1, 90 * second},
		"resumed":    {packed.String(), submit.Options{}, submit.Account{Earlier: 1800, Accepted: 100, Answered: 100, Lines: 1900}, 0.95, 10 * second},
		"limited":    {packed.String(), submit.Options{Limit: 400}, submit.Account{Accepted: 100, Answered: 100, Lines: 100}, 0.25, 30 * second},
		"from line":  {packed.String(), submit.Options{FromLine: 1001}, submit.Account{Accepted: 500, Answered: 500, Lines: 1500}, 0.5, 10 * second},
		"sampled": {
			strings.Repeat(strings.Repeat("x", 999)+"\n", 8000), submit.Options{}, submit.Account{Accepted: 800, Answered: 800, Lines: 800}, 0.1, 90 * second,
		},
	} {
		r, err := submit.New(c.options)
		require.NoError(t, err)
		g := newGauge(&work{input: file(t, c.input), bytes: int64(len(c.input)), options: c.options}, r, new(counted))
		g.in.n.Store(min(g.bytes, 1<<20))
		c.account.Elapsed = 10 * second
		e, ok := g.estimate(c.account)
		require.True(t, ok, name)
		require.InEpsilon(t, c.share, e.share, 0.05, name)
		require.InEpsilon(t, c.left.Seconds(), e.left.Seconds(), 0.05, name)
	}
}
