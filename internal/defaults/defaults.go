// Package defaults holds the defaults of fdengine.Options that the clients also apply outside an
// engine, as on dedicated connections. fdengine.Options documents them.
package defaults

import "time"

// The defaults for the fields of fdengine.Options with the same names.
const (
	Budget       = 3
	MaxOutage    = 30 * time.Second
	ReadTimeout  = 5 * time.Second
	WriteTimeout = 5 * time.Second
	PingEvery    = 30 * time.Second
)

// DialTimeout is the default for the field of pool.Options with that name.
const DialTimeout = 5 * time.Second

// The defaults for the limits in fdengine.Options.
const (
	Commands = 65536    // Window and Queue
	Bytes    = 64 << 20 // WindowBytes and QueueBytes
)
