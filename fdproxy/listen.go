package main

import (
	"errors"
	"net"
	"os"
	"strings"
	"syscall"
	"time"
)

// listenOn listens on host:port, or on a Unix socket if address contains a slash.
func listenOn(address string) (net.Listener, error) {
	network := "tcp"
	if strings.Contains(address, "/") {
		network = "unix"
	}
	l, err := net.Listen(network, address)
	if errors.Is(err, syscall.EADDRINUSE) && abandoned(address) && os.Remove(address) == nil {
		l, err = net.Listen(network, address)
	}
	return l, err
}

// abandoned reports whether path is a Unix socket without a listener, as left behind by a killed
// process.
func abandoned(path string) bool {
	if file, err := os.Lstat(path); err != nil || file.Mode().Type() != os.ModeSocket {
		return false
	}
	conn, err := net.DialTimeout("unix", path, time.Second)
	if err == nil {
		_ = conn.Close()
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}
