package httpserve

import (
	"bytes"
	"errors"
	"io"
	"net"
)

// This file keeps the TCP checks of load balancers out of the log. net/http reports each as a failed
// TLS handshake, and only as text.

var errSentNothing = errors.New("the connection ended before its first byte")

// probeListener wraps a TCP listener. Its connections fail with errSentNothing if they end unused.
type probeListener struct{ net.Listener }

func (l probeListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &probeConn{TCPConn: conn.(*net.TCPConn)}, nil
}

type probeConn struct {
	*net.TCPConn
	used bool // crypto/tls serializes the reads
}

func (c *probeConn) Read(b []byte) (int, error) {
	n, err := c.TCPConn.Read(b)
	c.used = c.used || n > 0
	if err != nil && !c.used {
		err = errSentNothing
	}
	return n, err
}

// probeFilter drops the log lines that report errSentNothing.
type probeFilter struct{ io.Writer }

func (f probeFilter) Write(line []byte) (int, error) {
	if bytes.HasSuffix(line, []byte(errSentNothing.Error()+"\n")) {
		return len(line), nil
	}
	return f.Writer.Write(line)
}
