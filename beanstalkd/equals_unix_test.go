//go:build unix

package beanstalkd

import (
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/cluster/policy"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestJobsGoToAnotherServerOnceOneDrains(t *testing.T) {
	t.Parallel()
	const callers, each = 20, 100
	one, two := testserver.StartBeanstalkd(t), testserver.StartBeanstalkd(t)
	e, err := cluster.NewEquals(Recognise, realClient(t, one.Addr(), nil), realClient(t, two.Addr(), nil))
	require.NoError(t, err)
	var all sync.WaitGroup
	for i := range callers {
		all.Go(func() {
			for j := range each {
				if i == 0 && j == each/2 {
					if err := syscall.Kill(one.Pid(), syscall.SIGUSR1); err != nil {
						t.Error(err)
					}
				}
				if _, err := e.Do(bg, &Put{Body: fmt.Appendf(nil, "%d/%d", i, j)}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
	first, second := testserver.AskTubes(t, one.Addr()).Count("default"), testserver.AskTubes(t, two.Addr()).Count("default")
	require.NotEmpty(t, first)
	require.NotEmpty(t, second)
	require.Len(t, first, callers*each-len(second))
	for body, n := range second {
		require.Equal(t, 1, n+first[body], body)
	}
}

func TestRecogniseClassifiesPutErrors(t *testing.T) {
	for err, want := range map[error]policy.Reason{
		ErrDraining: policy.NotAccepting, ErrOutOfMemory: policy.NotAccepting, ErrJobTooBig: policy.InvalidRequest,
		ErrInternalError: policy.Unclassified, ErrBuried: policy.Unclassified,
		&WrongTubeError{Tube: strings.Repeat("t", 3), ID: 1, Err: refused(0)}: policy.TaskFailed,
	} {
		require.Equal(t, want, Recognise(err), err)
	}
	draining := ErrDraining.(*ServerError)
	require.Equal(t, policy.TaskFailed, Recognise(&WrongTubeError{Tube: "t", ID: 1, Err: draining}), "the job is in another tube")
}
