package procgroup

import (
	"bytes"
	"os"
	"strconv"
	"syscall"
)

// onlyZombies reports whether /proc shows members of the group, all of which have exited. Orphans
// stay in their group until init reaps them, which in a container may never happen.
func onlyZombies(group int) (found bool) {
	const state, threads = 0, 17 // positions in /proc/PID/stat, after the command name
	entries, _ := os.ReadDir("/proc")
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		if g, err := syscall.Getpgid(pid); err != nil || g != group {
			continue
		}
		stat, _ := os.ReadFile("/proc/" + e.Name() + "/stat")
		fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
		if len(fields) <= threads || string(fields[state]) != "Z" || string(fields[threads]) != "1" {
			return false
		}
		found = true
	}
	return found
}
