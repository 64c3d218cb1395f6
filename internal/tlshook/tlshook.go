// Package tlshook lets fdproxy renew the CAs of a Redis client. A tls.Config has no callback for
// them, and its VerifyConnection is not told which IP address a certificate must name.
package tlshook

import "crypto/x509"

// Hook is embedded in redis.Options. Its method is not exported, so it stays out of that API.
type Hook struct{ roots func() *x509.CertPool }

func (h *Hook) hook() *Hook { return h }

// SetRoots makes each dial, of Sentinels too, use the result of roots as its RootCAs.
func SetRoots(options interface{ hook() *Hook }, roots func() *x509.CertPool) {
	options.hook().roots = roots
}

// Roots returns the function that SetRoots has stored, or nil.
func Roots(h Hook) func() *x509.CertPool { return h.roots }
