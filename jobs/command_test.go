package jobs_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs"
)

func TestSubmissionHasANameInMetrics(t *testing.T) {
	require.Equal(t, "SUBMIT", fdengine.NameOf(new(jobs.Submission)))
}
