package target

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestParseErrorsDoNotRevealPasswords(t *testing.T) {
	for _, text := range []string{
		"redis://:s3cr3t/x@127.0.0.1:1/0", "redis://:s3cr3t#x@127.0.0.1:1/0", "beanstalk://u:s3cr3t/x@h:1/t", "redis://u:123/s3cr3t@h:1",
		"redis://u:123?s3cr3t@h:1", "redis://u:123?S3cr3t@h:1/0?stream=x", "redis://u:s3cr3t@h:99999", "redis://h?s3cr3t=1", "redis://h?a=%zs3cr3t",
		"rediss://:s3cr3t@h?skip_verify=maybe", "kafka://u:s3cr3t@h",
	} {
		err := Check([]string{text}, Options{})
		require.Error(t, err, text)
		require.NotContains(t, err.Error(), "s3cr", text)
	}
	require.Equal(t, "unix://xxxxx@/r.sock", Redact("unix://s3cr3t@/r.sock"))
	require.Equal(t, "redis://u:xxxxx@h?master_name=m&sentinel_password=xxxxx", Redact("redis://u:s3cr3t@h?master_name=m&sentinel_password=s3cr3t"))
}

func TestSentinelQueryPasswordIsAcceptedAndRedacted(t *testing.T) {
	const target = "redis://h?master_name=m&password=s3cr3t&username=u"
	require.NotContains(t, Redact(target), "s3cr3t")
	require.NoError(t, Check([]string{target}, Options{}))
	err := Check([]string{"redis://h?master_name=m&password=top&hunter"}, Options{})
	require.Error(t, err)
	require.NotContains(t, err.Error(), "hunter")
}
