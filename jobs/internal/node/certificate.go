package node

import (
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/internal/tlscert"
)

const (
	certificateInterval = time.Second
	// certificateGrace is how long a node with an invalid certificate carries on. The others may be
	// about to expire too, and the clients that a handover disconnects could then not return.
	certificateGrace = 10 * time.Second
)

// watchCertificate reports an invalid certificate, and withdraws the node from service while the
// others can do without it. Raft would not notice: its connections stay open, and a leader needs to
// accept none.
//
// Only the dates of the certificate and of its issuer are checked. While one of three nodes has an
// invalid certificate and another is down, the first leads and no client can connect, until the
// certificate is renewed or the missing node starts. Until an expired certificate is renewed, "jobd
// member list" shows the whole log as that member's lag.
func (n *Node) watchCertificate() {
	var (
		invalid   lastingCondition
		lastValid = time.Now()
		tried     time.Time // the latest handover
		triedTerm uint64
	)
	for live := true; live; live = ctxtime.Sleep(n.ctx, certificateInterval) {
		validity, ok := n.readValidity()
		if !ok {
			return
		}
		n.validity.Store(&validity)
		err := validity.Check(time.Now())
		if err == nil {
			n.withdrawn.Store(nil)
			if invalid.reported {
				n.o.Log.Info("this node's certificate is valid again", "addr", n.o.Addr, "expires", validity.NotAfter)
			}
			invalid, lastValid = lastingCondition{}, time.Now()
			continue
		}
		if invalid.report(err.Error(), 0) {
			n.o.Log.Error("this node's certificate is invalid, so new connections to it fail: renew it, or check the clock", "addr", n.o.Addr, "why", err)
		}
		// The certificate may have stayed valid for one interval after lastValid.
		if time.Since(lastValid) < certificateGrace+certificateInterval || !n.othersHaveValidQuorum() {
			n.withdrawn.Store(nil)
			continue
		}
		n.withdrawn.Store(&err)
		term := n.Term()
		due := term != triedTerm || time.Since(tried) > retryInterval
		if term != 0 && due {
			n.o.Log.Warn("stepping down so that another node can lead", "addr", n.o.Addr, "term", term, "why", err)
			n.stepDown()
			tried, triedTerm = time.Now(), term
		}
	}
}

// readValidity calls Options.Certificate, which may hang on a file system or in the user's code. If
// the node stops meanwhile, it waits for one more interval at most, and returns false.
func (n *Node) readValidity() (_ tlscert.Validity, ok bool) {
	result := make(chan tlscert.Validity, 1)
	go func() { result <- n.o.Certificate() }()
	select {
	case validity := <-result:
		return validity, true
	case <-n.ctx.Done():
	}
	select {
	case <-result:
	case <-time.After(certificateInterval):
	}
	return tlscert.Validity{}, false
}

// othersHaveValidQuorum reports whether a majority of the voters answers, with certificates that
// last long enough for clients to move.
func (n *Node) othersHaveValidQuorum() bool {
	answers, voters := n.surveyMembers(n.ctx, surveyTimeout), n.voters()
	valid := 0
	for _, s := range voters {
		a, answered := answers[s.ID]
		if answered && s.ID != n.id() && a.Certificate.Check(time.Now().Add(certificateGrace)) == nil {
			valid++
		}
	}
	return valid > len(voters)/2
}
