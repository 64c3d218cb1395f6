package dial

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/proxycode"
	"github.com/fdengine/fullduplex/pool"
)

// A connection to a proxy can outlast a failover, so it does not identify the server of a job.
func TestOnlyAProvenServerWithAnOrdinaryIDIsDirect(t *testing.T) {
	for _, c := range []struct {
		proven bool
		id     int64
		direct bool
	}{{true, 7, true}, {false, 7, false}, {true, proxycode.FirstClientID, false}} {
		h := Handshake{Peer: new(Peer)}
		h.Peer.proven.Store(c.proven)
		require.NoError(t, h.readHello(new(pool.Conn), fmt.Appendf(nil, "%%1\r\n+id\r\n:%d\r\n", c.id)))
		require.Equal(t, c.direct, h.Peer.Direct(), "%+v", c)
	}
}

func TestAClosingClientLeavesTheQuestionOfThreadsToTheNext(t *testing.T) {
	var check ThreadCheck
	var asked int
	closing := func(func(context.Context)) bool { asked++; return false }
	for range 2 {
		require.NoError(t, check.Check(t.Context(), Config{}, &pool.Conn{ServerVersion: "valkey 9.1.0"}, closing))
	}
	require.Equal(t, 2, asked)
}
