package testserver

import (
	"math/rand/v2"
	"net"
	"strconv"
	"testing"
)

// Ports are chosen below those that the kernel gives to outgoing connections: one of these could else take the port of
// a killed server, even by connecting to itself, and the server could not come back. A redis cluster node takes a second
// port, 10,000 above the first, where no first one is chosen.
const firstPort, ports = 10000, 10000

// FreeAddr returns a loopback address that nothing listens on, reserved until the test ends. Use it
// instead of the address of a closed listener, which the kernel may reassign at once.
func FreeAddr(tb testing.TB) string {
	tb.Helper()
	return loopback(freePorts(tb, 1))
}

// FreeAddrs is FreeAddr for n consecutive ports.
func FreeAddrs(tb testing.TB, n int) (addrs []string) {
	tb.Helper()
	for port := freePorts(tb, n); len(addrs) < n; port++ {
		addrs = append(addrs, loopback(port))
	}
	return addrs
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

// freePorts reserves n consecutive TCP ports until the test ends, and returns the first.
func freePorts(tb testing.TB, n int) int {
	tb.Helper()
	for range 100 {
		first, got := firstPort+rand.IntN(ports-n+1), 0
		for got < n && reserve(tb, loopback(first+got)) {
			got++
		}
		if got == n {
			return first
		}
	}
	tb.Fatal("no free port")
	return 0
}

// reserve uses the UDP port of the same number as a lock. It keeps other tests, in any process,
// from starting a server where a killed one is still dialed.
func reserve(tb testing.TB, addr string) bool {
	lock, err := net.ListenPacket("udp", addr)
	if err != nil {
		return false
	}
	tb.Cleanup(func() { _ = lock.Close() })
	l, err := net.Listen("tcp", addr)
	return err == nil && l.Close() == nil
}
