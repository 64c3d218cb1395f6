package testserver

import (
	"testing"

	"github.com/fdengine/fullduplex/internal/testrig/ports"
)

// FreeAddr returns a loopback address that nothing listens on, reserved until the test ends. Use it
// instead of the address of a closed listener, which the kernel may reassign at once.
func FreeAddr(tb testing.TB) string {
	tb.Helper()
	return FreeAddrs(tb, 1)[0]
}

// FreeAddrs is like FreeAddr, but reserves n consecutive ports.
func FreeAddrs(tb testing.TB, n int) (addrs []string) {
	tb.Helper()
	for port := freePorts(tb, n); len(addrs) < n; port++ {
		addrs = append(addrs, ports.Addr(port))
	}
	return addrs
}

// freePorts reserves n consecutive TCP ports until the test ends, and returns the first.
func freePorts(tb testing.TB, n int) int {
	tb.Helper()
	first, release, err := ports.Reserve(n)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(release)
	return first
}
