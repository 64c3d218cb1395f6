package tlscert

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"time"
)

// Validity is the period in which a certificate is valid. The zero value stands for no certificate
// or an unknown one, and is always valid.
type Validity struct{ NotBefore, NotAfter time.Time }

// ValidityOf returns the period in which both the leaf of chain and its intermediate issuer are
// valid. It ignores the rest, since chains often end in an expired cross-signature that no client needs.
func ValidityOf(chain []*x509.Certificate) Validity {
	if len(chain) == 0 {
		return Validity{}
	}
	leaf := chain[0]
	v := Validity{leaf.NotBefore, leaf.NotAfter}
	var issuers []*x509.Certificate
	for _, c := range chain[1:] {
		if isIntermediate(c) && bytes.Equal(c.RawSubject, leaf.RawIssuer) {
			issuers = append(issuers, c)
		}
	}
	if len(issuers) != 1 { // among several, a client picks one that is valid
		return v
	}
	if issuers[0].NotBefore.After(v.NotBefore) {
		v.NotBefore = issuers[0].NotBefore
	}
	if issuers[0].NotAfter.Before(v.NotAfter) {
		v.NotAfter = issuers[0].NotAfter
	}
	return v
}

func isIntermediate(ca *x509.Certificate) bool { return !bytes.Equal(ca.RawSubject, ca.RawIssuer) }

// ValidityUnder is like [ValidityOf], but ignores the issuer in pair if roots verify the leaf without it.
// It calls roots only if the issuer shortens the period.
func ValidityUnder(pair *tls.Certificate, roots func() *x509.CertPool) Validity {
	chain := Chain(pair)
	shortened := len(chain) > 1 && ValidityOf(chain) != ValidityOf(chain[:1])
	if shortened && Verify(&tls.Certificate{Certificate: pair.Certificate[:1]}, roots()) == nil {
		chain = chain[:1]
	}
	return ValidityOf(chain)
}

// Check returns a [*DateError] if now is outside the period.
func (v Validity) Check(now time.Time) error {
	switch {
	case v.NotAfter.IsZero():
	case now.After(v.NotAfter):
		return &DateError{Expired: true, date: v.NotAfter}
	case now.Before(v.NotBefore):
		return &DateError{date: v.NotBefore}
	}
	return nil
}

// DateError reports a certificate that is expired or not yet valid. Its text omits the current time,
// so that a log can recognize a repetition.
type DateError struct {
	Expired bool
	date    time.Time
}

func (e *DateError) Error() string {
	date := e.date.UTC().Format(time.RFC3339)
	if e.Expired {
		return "the certificate expired at " + date
	}
	return "the certificate is not yet valid: it begins at " + date
}

// Verify checks that roots vouch for pair as a server's certificate, whatever its names and dates.
// pair must come from [ParsePair].
func Verify(pair *tls.Certificate, roots *x509.CertPool) error {
	chain := Chain(pair)
	o := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool(), CurrentTime: time.Now()}
	for _, c := range chain[1:] {
		o.Intermediates.AddCert(c)
	}
	switch v := ValidityOf(chain); {
	case o.CurrentTime.After(v.NotAfter):
		o.CurrentTime = v.NotAfter
	case o.CurrentTime.Before(v.NotBefore):
		o.CurrentTime = v.NotBefore
	}
	_, err := chain[0].Verify(o)
	return err
}
