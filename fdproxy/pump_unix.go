//go:build unix

package main

import (
	"net"
	"syscall"
)

// pump passes all data from a client to the deliver callback. On a socket without TLS, it holds no
// buffer while it waits for data.
func pump(client net.Conn, deliver func([]byte)) {
	socket, plain := client.(syscall.Conn)
	if !plain {
		pumpReader(client, deliver)
		return
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return
	}
	var buf *readBuffer
	var n int
	read := func(fd uintptr) (done bool) {
		buf = readBuffers.Get().(*readBuffer)
		for err = syscall.EINTR; err == syscall.EINTR; {
			n, err = syscall.Read(int(fd), buf[:])
		}
		if n <= 0 {
			readBuffers.Put(buf)
			buf = nil
		}
		return err != syscall.EAGAIN
	}
	// The deliver callback may block, so call it outside raw.Read: Close waits for a running
	// raw.Read.
	for raw.Read(read) == nil && n > 0 {
		deliver(buf[:n])
		readBuffers.Put(buf)
	}
}
