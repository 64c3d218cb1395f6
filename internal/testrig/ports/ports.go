// Package ports reserves TCP ports for the servers of tests and benchmarks, across processes.
package ports

import (
	"errors"
	"math/rand/v2"
	"net"
	"runtime"
	"strconv"
	"syscall"
)

// The range is below the ephemeral ports. Otherwise an outgoing connection could take the port of a
// killed server and prevent its restart. It also leaves room for the bus port of a Redis Cluster
// node, which is 10,000 higher.
const lowest, count = 10000, 10000

// Addr returns the address of port on 127.0.0.1.
func Addr(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

// Reserve returns the first of n consecutive ports that nothing listens on. No other caller, in any
// process, gets them until release is called.
func Reserve(n int) (first int, release func(), err error) {
	var locks []net.PacketConn
	release = func() {
		for _, l := range locks {
			_ = l.Close()
		}
		locks = nil
	}
	for range 100 {
		first = lowest + rand.IntN(count-n+1)
		for port := first; port < first+n; port++ {
			// The UDP port of the same number is the lock, which stays held while a server is down.
			lock, err := net.ListenPacket("udp", Addr(port))
			if err != nil {
				break
			}
			locks = append(locks, lock)
			if !unused(port) {
				break
			}
			if len(locks) == n {
				return first, release, nil
			}
		}
		release()
	}
	return 0, nil, errors.New("no free port")
}

// unused reports whether a listener can bind port.
func unused(port int) bool {
	// A child that is forked during the probe would keep the port bound until its exec. On other
	// systems package net takes this lock itself, so it cannot be held here.
	if runtime.GOOS == "linux" {
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
	}
	l, err := net.Listen("tcp", Addr(port))
	return err == nil && l.Close() == nil
}
