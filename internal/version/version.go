// Package version reports the version of the running command.
//
// The jobs and fleet modules import this package and may be built with a newer root module, so
// its API must stay compatible although it is internal.
package version

import "runtime/debug"

// release is set by make dist with the linker's -X flag.
var release string

// String returns the version set at link time, otherwise the module version recorded by the go
// command, otherwise "(devel)".
func String() string {
	if release != "" {
		return release
	}
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" {
		return info.Main.Version
	}
	return "(devel)"
}
