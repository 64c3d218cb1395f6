// Package tlscert parses and validates TLS certificates for jobd, jobsub and fdproxy. It reads no
// files: each tool decides how and when to do that.
package tlscert

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

var errTruncated = errors.New("a PEM block is incomplete")

// ParsePair parses a certificate chain and its key. previous is the pair in use, or nil at startup.
// Truncated files never replace it. While it is valid, neither does a certificate that is expired
// or not yet valid; that error is a [*DateError], and a later call may succeed.
func ParsePair(certPEM, keyPEM []byte, previous *tls.Certificate) (*tls.Certificate, error) {
	certPEM, keyPEM = withoutBOMs(certPEM), withoutBOMs(keyPEM)
	truncated := isTruncated(certPEM) || isTruncated(keyPEM)
	if previous != nil && truncated {
		return nil, errTruncated
	}
	pair, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return nil, err
	}
	if previous != nil {
		if err := checkRenewal(Chain(previous), Chain(&pair), time.Now()); err != nil {
			return nil, err
		}
	}
	return &pair, nil
}

// checkRenewal returns a [*DateError] if the leaf or the issuer of next is out of date, and that of old is not.
func checkRenewal(old, next []*x509.Certificate, now time.Time) error {
	if ValidityOf(old[:1]).Check(now) != nil {
		return nil
	}
	clientsHaveIssuer := !slices.ContainsFunc(old[1:], isIntermediate) && bytes.Equal(old[0].RawIssuer, next[0].RawIssuer)
	if clientsHaveIssuer || ValidityOf(old).Check(now) != nil {
		next = next[:1]
	}
	return ValidityOf(next).Check(now)
}

// ParseCA parses the CA certificates that were read from the named file. previous is the pool in
// use, which a truncated file never replaces, or nil at startup.
func ParseCA(file string, text []byte, previous *x509.CertPool) (*x509.CertPool, error) {
	text = withoutBOMs(text)
	if previous != nil && isTruncated(text) {
		return nil, errTruncated
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("%s has no certificate in PEM format", file)
	}
	return pool, nil
}

// Chain returns the certificates of pair, the leaf first, up to the first that is malformed.
func Chain(pair *tls.Certificate) (chain []*x509.Certificate) {
	for _, der := range pair.Certificate {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			break
		}
		chain = append(chain, cert)
	}
	return chain
}

// withoutBOMs removes the byte order marks of joined files, each of which would hide a block.
func withoutBOMs(text []byte) []byte { return bytes.ReplaceAll(text, []byte("\ufeff"), nil) }

// isTruncated reports whether PEM data has an unfinished block. The parsers would skip that block,
// and accept an incomplete chain or bundle.
func isTruncated(text []byte) bool {
	unfinished := 0
	for line := range strings.Lines(string(text)) {
		if beginsBlock(line) {
			unfinished++
		}
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		unfinished--
	}
	return unfinished > 0
}

// beginsBlock reports whether line, which includes its newline, is a BEGIN line or the start of one.
func beginsBlock(line string) bool {
	const begin = "-----BEGIN"
	trimmed := strings.TrimSpace(line)
	if strings.Trim(trimmed, "-") == "" {
		return strings.HasPrefix(begin, line) // with a newline, dashes are a separator
	}
	return strings.HasPrefix(trimmed, begin) || strings.HasPrefix(begin, trimmed)
}
