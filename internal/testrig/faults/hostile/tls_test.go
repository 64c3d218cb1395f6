package hostile

import (
	"crypto/tls"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// serverTLS returns a server TLS configuration with a test certificate.
func serverTLS(t *testing.T) *tls.Config {
	c := testserver.NewCertificate(t).Server
	c.SessionTicketsDisabled = true
	return c
}

// insecureClientTLS returns a client TLS configuration that skips certificate verification, which these
// tests do not cover.
func insecureClientTLS() *tls.Config { return &tls.Config{InsecureSkipVerify: true} }

func TestStalledOrCutTLSHandshakeFailsOnlyTheDial(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: makes hundreds of TLS handshakes")
	}
	secure := serverTLS(t)
	for _, k := range kits() {
		t.Run(k.name, func(t *testing.T) {
			for at := int64(0); at < 900; at += int64(tally.Count(150, 5)) {
				for _, ends := range []bool{false, true} {
					a := attack{secure: secure, othersSucceed: true, within: 5 * time.Second, dial: func(n int, client, _ *memnet.Conn) {
						switch {
						case n > 1:
						case ends:
							client.In().CutAt(at, memnet.Cut{})
						default:
							client.In().StallAt(at)
						}
					}}
					a.run(t, k)
				}
			}
		})
	}
}

func TestTruncatedTLSRecordDeliversNoPartialReply(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: makes hundreds of TLS handshakes")
	}
	secure := serverTLS(t)
	for _, k := range kits() {
		t.Run(k.name, func(t *testing.T) {
			for at := int64(1); at < 30; at += int64(tally.Count(4, 1)) {
				for _, ends := range []bool{false, true} {
					a := attack{secure: secure, within: 5 * time.Second, evil: func(v *conn, reply string, _ *meter) {
						if out := v.raw.Out(); ends {
							out.CutAfter(at, memnet.Cut{})
						} else {
							out.StallAt(out.Accepted() + at)
						}
						v.send(reply)
					}}
					a.check = late
					if ends {
						a.check = maybe
					}
					a.run(t, k)
				}
			}
		})
	}
}

func TestTLSDialToPlaintextServerFails(t *testing.T) {
	a := attack{secure: serverTLS(t), othersSucceed: true, within: time.Second}
	a.dial = func(n int, _, server *memnet.Conn) {
		if n == 1 {
			_, err := server.Write([]byte("-ERR this is no TLS, go away\r\n"))
			require.NoError(t, err)
		}
	}
	for _, k := range kits() {
		t.Run(k.name, func(t *testing.T) { a.run(t, k) })
	}
}
