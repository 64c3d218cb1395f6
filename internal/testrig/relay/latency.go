package relay

import (
	"io"
	"net"
	"sync"
	"testing"
	"time"
)

// maxChunks bounds the reads that one connection holds back; beyond it the server sees backpressure.
const maxChunks = 1024

type chunk struct {
	data []byte
	due  time.Time
}

// WithLatency returns an address that leads to target with rtt added, until the test ends. Clients must have
// closed their connections by then. For an rtt of 0 it returns target.
func WithLatency(tb testing.TB, target string, rtt time.Duration) string {
	if rtt == 0 {
		return target
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			running.Go(func() {
				if err := forward(client, target, rtt); err != nil {
					tb.Error(err)
				}
			})
		}
	})
	tb.Cleanup(func() {
		_ = l.Close()
		running.Wait()
	})
	return l.Addr().String()
}

func forward(client net.Conn, target string, rtt time.Duration) error {
	var running sync.WaitGroup
	defer running.Wait()
	defer client.Close()
	t, err := newTimer()
	if err != nil {
		return err
	}
	defer t.close()
	server, err := net.Dial("tcp", target)
	if err != nil {
		return err
	}
	running.Go(func() {
		_, _ = io.Copy(server, client)
		_ = server.Close()
	})
	held, free := make(chan chunk, maxChunks), make(chan []byte, maxChunks+2)
	running.Go(func() {
		defer close(held)
		for buf := make([]byte, 256<<10); ; {
			n, err := server.Read(buf)
			if err != nil {
				return
			}
			var data []byte
			if len(free) > 0 {
				data = <-free
			}
			held <- chunk{append(data, buf[:n]...), time.Now().Add(rtt)}
		}
	})
	for c := range held {
		for left := time.Until(c.due); left > 0; left = time.Until(c.due) {
			t.sleep(left)
		}
		_, _ = client.Write(c.data) // a dead client also ends the copy above
		free <- c.data[:0]
	}
	return nil
}
