// Package memlimit finds out how much memory the process may use, and paces its garbage collector.
package memlimit

import (
	"io/fs"
	"math"
	"os"
	"path"
	"runtime/debug"
	"strconv"
	"strings"
)

// Unknown is the budget when no limit is found.
const Unknown int64 = math.MaxInt64

// Budget returns the bytes that the Go runtime should stay within: the lower of GOMEMLIMIT and,
// on Linux, three quarters of what the machine, the control groups and RLIMIT_DATA allow.
func Budget() int64 {
	budget := debug.SetMemoryLimit(-1)
	if hard := hardLimit(os.DirFS("/")); hard != Unknown {
		budget = min(budget, hard/4*3)
	}
	return budget
}

func hardLimit(root fs.FS) int64 {
	limit := number(root, "proc/self/limits", "Max data size")
	if kib := number(root, "proc/meminfo", "MemTotal:"); kib != Unknown {
		limit = min(limit, kib<<10)
	}
	groups, _ := fs.ReadFile(root, "proc/self/cgroup")
	for line := range strings.Lines(string(groups)) {
		mount, file := "sys/fs/cgroup", "memory.max"
		group, found := strings.CutPrefix(line, "0::")
		if !found {
			mount, file = "sys/fs/cgroup/memory", "memory.limit_in_bytes"
			_, group, found = strings.Cut(line, ":memory:")
		}
		// An ancestor's limit applies too, and a container sees its own group at the mount point.
		for dir := path.Join(mount, strings.TrimSpace(group)); found && strings.HasPrefix(dir, mount); dir = path.Dir(dir) {
			limit = min(limit, number(root, path.Join(dir, file), ""))
		}
	}
	return limit
}

// number returns the positive integer that follows label in a file, or Unknown.
func number(root fs.FS, file, label string) int64 {
	text, _ := fs.ReadFile(root, file)
	_, rest, _ := strings.Cut(string(text), label)
	if fields := strings.Fields(rest); len(fields) > 0 {
		if n, err := strconv.ParseInt(fields[0], 10, 64); err == nil && n > 0 {
			return n
		}
	}
	return Unknown
}
