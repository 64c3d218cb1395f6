package policy_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/cluster/policy"
)

// storeFileEnv is an environment variable that holds a file name. If it is set, the test binary
// calls StoreLast on that file in an endless loop instead of running the tests.
const storeFileEnv = "POLICY_TEST_STORE_INTO"

func TestMain(m *testing.M) {
	if file := os.Getenv(storeFileEnv); file != "" {
		for i := 0; ; i++ {
			if err := policy.StoreLast(file, strings.Repeat(fmt.Sprint(i%10), 1+i%100)); err != nil {
				panic(err)
			}
		}
	}
	goleak.VerifyTestMain(m)
}

func TestLastFileRoundTripAndCorruption(t *testing.T) {
	file := filepath.Join(t.TempDir(), "fleet", "web")
	got, err := policy.LoadLast(file)
	require.NoError(t, err, "nothing succeeded yet")
	require.Empty(t, got)
	for _, name := range []string{"alpha", `"beta" of Zürich`} {
		require.NoError(t, policy.StoreLast(file, name))
		got, err = policy.LoadLast(file)
		require.NoError(t, err)
		require.Equal(t, name, got)
	}
	all, err := os.ReadDir(filepath.Dir(file))
	require.NoError(t, err)
	require.Len(t, all, 1)

	for _, content := range []string{"", "3", `{"last":"al`, `{"last":""}`, `{"first":"a"}`, `{"last":"a"}{"last":"b"}`} {
		require.NoError(t, os.WriteFile(file, []byte(content), 0o600))
		_, err = policy.LoadLast(file)
		require.ErrorIs(t, err, policy.ErrCorrupt, content)
		require.ErrorContains(t, err, file)
	}
	_, err = policy.LoadLast(filepath.Dir(file))
	require.Error(t, err, "a directory is no file")
	require.NotErrorIs(t, err, policy.ErrCorrupt)
	require.Error(t, policy.StoreLast(filepath.Join(file, "below"), "a"))
}

func TestStoreLastIsAtomicWhenKilled(t *testing.T) {
	file := filepath.Join(t.TempDir(), "web")
	for range 10 {
		c := exec.Command(os.Args[0])
		c.Env = append(os.Environ(), storeFileEnv+"="+file)
		require.NoError(t, c.Start())
		require.Eventually(t, func() bool { _, err := os.Stat(file); return err == nil }, 30*time.Second, time.Millisecond)
		for range rand.N(50) {
			_, err := policy.LoadLast(file)
			require.NoError(t, err)
		}
		require.NoError(t, c.Process.Kill())
		_ = c.Wait() // a killed process always returns an error
		name, err := policy.LoadLast(file)
		require.NoError(t, err)
		require.Equal(t, strings.Repeat(name[:1], len(name)), name)
	}
}
