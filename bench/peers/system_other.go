//go:build !unix

package main

import "time"

// processCPU returns 0, because CPU time is not measured on this platform.
func processCPU() time.Duration { return 0 }
