package hostile

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
)

func TestPeerThatStopsReadingHitsWriteTimeout(t *testing.T) {
	for _, k := range kits() {
		t.Run(k.name, func(t *testing.T) {
			// Allow two write timeouts, because the connection still accepts some bytes during the
			// first.
			a := attack{size: 60 << 10, within: 10 * time.Second, options: fdengine.Options{ReadTimeout: -1}}
			a.evil = stopReading
			a.dial = narrow
			a.othersSucceed = true // the later commands were not completely written, so they are sent once on the next connection
			a.check = maybe
			a.run(t, k)
		})
	}
}

// narrow gives the first connection a buffer that holds the first two commands and little more.
func narrow(n int, client, _ *memnet.Conn) {
	if n == 1 {
		client.Out().SetBuffer(4 << 10)
	}
}

// stopReading makes the server stop reading until the test is over.
func stopReading(v *conn, _ string, m *meter) {
	m.sample()
	<-v.over
}

func TestHalfCloseByPeerFailsConnectionImmediately(t *testing.T) {
	for _, k := range kits() {
		t.Run(k.name, func(t *testing.T) {
			attack{check: maybe, evil: func(v *conn, _ string, _ *meter) { require.NoError(t, v.raw.CloseWrite()) }}.run(t, k)
		})
	}
}
