package memlimit

import (
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestTheLowestLimitApplies(t *testing.T) {
	root := fstest.MapFS{}
	for _, step := range []struct {
		file, text string
		want       int64
	}{
		{"proc/self/limits", "Max data size  unlimited  unlimited  bytes\n", Unknown},
		{"proc/meminfo", "MemTotal:   8 kB\nMemFree:   1 kB\n", 8192},
		{"proc/self/cgroup", "5:cpu:/other\n4:memory:/container/1\n0::/system.slice/jobd.service\n", 8192},
		{"sys/fs/cgroup/system.slice/jobd.service/memory.max", "max\n", 8192},
		{"sys/fs/cgroup/system.slice/memory.max", "7000\n", 7000},
		{"sys/fs/cgroup/memory/other/memory.limit_in_bytes", "1\n", 7000},
		{"sys/fs/cgroup/memory/memory.limit_in_bytes", "6000\n", 6000},
		{"proc/self/limits", "Max file size  1  1  bytes\nMax data size  5000  9000  bytes\n", 5000},
	} {
		root[step.file] = &fstest.MapFile{Data: []byte(step.text)}
		require.Equal(t, step.want, hardLimit(root), step.file)
	}
}
