package queueset

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// NextOwner returns the address of the server to which a slot is moving or has moved, by one server's reply to CLUSTER
// NODES. It returns "" if the slot stays with that server.
func NextOwner(nodes string, slot int) (addr string) {
	const firstSlotField = 8
	addrs := map[string]string{} // by node id
	owner, target := "", ""
	for line := range strings.Lines(nodes) {
		fields := strings.Fields(line)
		if len(fields) < firstSlotField {
			continue
		}

		id, myself := fields[0], slices.Contains(strings.Split(fields[2], ","), "myself")
		addrs[id], _, _ = strings.Cut(fields[1], "@")
		for _, field := range fields[firstSlotField:] {
			if to, ok := strings.CutPrefix(field, fmt.Sprintf("[%d->-", slot)); ok {
				target = strings.TrimSuffix(to, "]")
			} else if !myself && covers(field, slot) {
				owner = id
			}
		}
	}

	if owner != "" {
		return addrs[owner]
	}
	return addrs[target]
}

// covers reports whether a slot is in a range such as "0-5460" or "7".
func covers(field string, slot int) bool {
	first, last, isRange := strings.Cut(field, "-")
	if !isRange {
		last = first
	}
	low, badLow := strconv.Atoi(first)
	high, badHigh := strconv.Atoi(last)
	return badLow == nil && badHigh == nil && low <= slot && slot <= high
}
