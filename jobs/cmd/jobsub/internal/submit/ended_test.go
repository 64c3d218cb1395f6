package submit

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyTrackedJobsCanCountAsExpired(t *testing.T) {
	l := NewLedger()
	for i, id := range []string{"done", "expired", "lost", "lost in Redis"} {
		l.settled(&Ticket{ID: []byte(id), key: uint64(i), Sends: 1, Traits: Traits{Once: true, Tracked: i < 3}})
	}
	l.FoundEnded(Job{ID: []byte("done")})
	l.FoundEnded(Job{ID: []byte("foreign")})
	l.Expired(1)
	require.Equal(t, Verdict{Lost: 2, Expired: 1, Strange: 1}, l.Verdict())
	l.Expired(9)
	require.Equal(t, Verdict{Lost: 1, Expired: 2, Strange: 1}, l.Verdict())
}
