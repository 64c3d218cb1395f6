//go:build !linux

package process

import "os/exec"

// KillWithParent does nothing on this system, so a test binary that is killed leaves its children.
func KillWithParent(*exec.Cmd) {}
