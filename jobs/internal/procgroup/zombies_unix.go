//go:build unix && !linux

package procgroup

func onlyZombies(int) bool { return false }
