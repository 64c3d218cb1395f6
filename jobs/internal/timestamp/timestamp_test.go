package timestamp

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestParseAcceptsEquivalentFormats(t *testing.T) {
	for _, s := range []string{
		"2030-01-31T08:00:00Z", "2030-01-31 08:00:00Z", "2030-01-31t08:00:00z", " 2030-01-31\u00a008:00Z ", "2030-01-31 08:00:00 UTC",
		"2030-01-31 09:00:00.000+01", "2030-01-31 09:00:00 +0100", "2030-01-31T02:30-05:30",
	} {
		got, err := Parse(s)
		require.NoError(t, err, s)
		require.Equal(t, time.Date(2030, 1, 31, 8, 0, 0, 0, time.UTC), got.UTC(), s)
	}
}

func TestParseErrorIdentifiesCause(t *testing.T) {
	for s, want := range map[string]error{
		"2030-01-31 08:00:00": ErrNoZone, "2030-01-31": ErrNoZone, "2030-02-30 08:00Z": errRange,
		"01/02/2030 08:00Z": errForm, "2030-01-31 08:00 CST": errForm, "2030-01-31 08:00 GMT+1": errForm, "": errForm,
	} {
		_, err := Parse(s)
		require.ErrorIs(t, err, want, s)
	}
}
