// Package tlshook lets fdproxy renew the CAs of a Redis client. A tls.Config has no callback for
// them, and its VerifyConnection is not told which IP address a certificate must name.
package tlshook

import "crypto/x509"

// SetRoots makes each dial, of Sentinels too, use the result of roots as its RootCAs. options is a
// *redis.Options, which this package cannot import. Package redis sets the variable.
var SetRoots func(options any, roots func() *x509.CertPool)
