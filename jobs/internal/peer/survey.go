package peer

import (
	"crypto/tls"
	"errors"
	"fmt"
	"time"

	"github.com/fdengine/fullduplex/internal/tlscert"
)

// unanswered is the failure of one address in a survey.
type unanswered struct {
	addr string
	err  error
}

func (e *unanswered) Error() string { return e.addr + ": " + e.err.Error() }
func (e *unanswered) Unwrap() error { return e.err }

// causeAt returns the failure of addr within silent, the error of [Client.Survey], or nil.
func causeAt(addr string, silent error) error {
	if joined, ok := silent.(interface{ Unwrap() []error }); ok {
		for _, err := range joined.Unwrap() {
			if u, ok := err.(*unanswered); ok && u.addr == addr {
				return u.err
			}
		}
	}
	return nil
}

// CertificateState returns Expired or NotYetValid if a survey shows that for the node at addr, and
// otherwise "". answer is the node's answer, if any, and silent is the survey's error.
func CertificateState(addr string, answer Info, silent error) State {
	validity := answer.Certificate
	if refused, ok := errors.AsType[*tls.CertificateVerificationError](causeAt(addr, silent)); ok {
		validity = tlscert.ValidityOf(refused.UnverifiedCertificates)
	}
	switch date, invalid := errors.AsType[*tlscert.DateError](validity.Check(time.Now())); {
	case !invalid:
		return ""
	case date.Expired:
		return Expired
	}
	return NotYetValid
}

// LeaderOutOfReach explains why a survey did not find the leader at the address that the node at
// follower gave for it. silent is the survey's error. The result does not wrap it, since whatever
// refused the connection may not belong to the cluster.
func LeaderOutOfReach(follower, leader string, silent error) error {
	if CertificateState(leader, Info{}, silent) != "" {
		return fmt.Errorf("the leader %s needs a valid certificate: %v", leader, causeAt(leader, silent))
	}
	cause := "leads to another cluster or node from here"
	if err := causeAt(leader, silent); err != nil {
		cause = fmt.Sprintf("is unreachable from here (%v)", err)
	}
	return fmt.Errorf("%s is a follower, and its leader's advertised address %s %s. A tunnel or mapped port must go to the leader", follower, leader, cause)
}
