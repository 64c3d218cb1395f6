package jobs_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/server"
)

func TestSecretFileIsRereadAfterARefusal(t *testing.T) {
	t.Parallel()
	secrets := []string{"the first secret.", "the second secret", "the third secret."}
	var addrs []string
	for _, secret := range secrets {
		addrs = append(addrs, start(t, server.Options{Secret: secret}).Addr())
	}
	file := filepath.Join(t.TempDir(), "secret@1")
	write := func(text string) { require.NoError(t, os.WriteFile(file, []byte(text), 0o600)) }
	write(secrets[0])
	o, err := jobs.ParseURL("jobd://" + addrs[0] + "?secret-file=" + file)
	require.NoError(t, err)
	o.Member = jobs.NewMember("test")
	reach := func(node int) error {
		o.Addrs = addrs[node : node+1]
		c := connect(t, o)
		defer c.Close()
		_, err := c.Stats(t.Context())
		return err
	}
	for next := 1; next < len(secrets); next++ {
		require.ErrorIs(t, reach(next), jobs.ErrAuth)
		write(secrets[next] + "\r\n")
		for _, node := range []int{next - 1, next, next - 1, next} { // nodes restart one at a time
			require.NoError(t, reach(node))
		}
	}
	write("")
	require.NoError(t, reach(2))
	write(secrets[2])
	o.Secret = "the program's own secret"
	require.ErrorIs(t, reach(2), jobs.ErrAuth)
}

func TestCredentialsInAURLAreNotRepeated(t *testing.T) {
	for _, rest := range []string{
		":hunter2@h", "hunter2@h:1", "u:hunter2,x@h", ":hunter2?x@h", ":x?hunter2&y=z@h", ":hunter2/#%zz@h", ":hunter2%40h",
		"h?secret=x&hunter2", "h:1&secret=hunter2",
	} {
		_, err := jobs.ParseURL("jobds://" + rest)
		require.ErrorContains(t, err, "secret-file", rest)
		require.NotContains(t, err.Error(), "hunter2")
	}
	err := jobs.Options{Addrs: []string{"jobds://:hunter2@h"}}.Validate()
	require.Error(t, err)
	require.NotContains(t, err.Error(), "hunter2")
}

func TestARelativeSecretFileSurvivesAChdir(t *testing.T) {
	const secret = "the second secret"
	addr, dir := start(t, server.Options{Secret: secret}).Addr(), t.TempDir()
	file := filepath.Join(dir, "secret")
	require.NoError(t, os.WriteFile(file, []byte("the first secret."), 0o600))
	t.Chdir(dir)
	o, err := jobs.ParseURL("jobd://" + addr + "?secret-file=../" + filepath.Base(dir) + "/secret")
	require.NoError(t, err)
	t.Chdir("..")
	require.NoError(t, os.WriteFile(file, []byte(secret), 0o600))
	_, err = connect(t, o).Stats(t.Context())
	require.NoError(t, err)
}
