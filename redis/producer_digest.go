package redis

import (
	"strings"
	"time"

	"github.com/fdengine/fullduplex/internal/lanetrace"
	"github.com/fdengine/fullduplex/redis/internal/lane"
)

// This file lets the first attempt of a batch name its script by the digest. Every other attempt carries
// the source.

// useDigest gives c, which is a whole batch in l, the digest of its script if the server is known to take that.
// Through fdproxy, NOSCRIPT can cut the shared connection. The batches of jobsub are mostly too large to gain.
func (s *sender) useDigest(c *batchCmd, l *lane.Lane) {
	_, small := s.trace.(lanetrace.OneOfMany)
	large := s.trace != nil && !small
	if !l.MayDigest || c.Fast || c.Number == lane.Probe || large || !s.client.dial.Handshake.Peer.Direct() {
		return
	}
	c.digests = s.digests()
	c.Digest = c.digests.Of(c.Source(), c.sent)
}

func (s *sender) digests() *lane.Digests { return &s.client.backend.primaryOf(s.key).producers.digests }

// noteScript records what the result of c says about the server's scripts.
func (c *batchCmd) noteScript() {
	switch {
	case c.Digest != "":
		c.digests.Hit()
	case c.digests != nil:
		c.digests.Ran(c.Source())
	}
}

// needsSource reports whether e refuses the digest of c, and records that. The script has not run then. The
// errors of a user's script are part of the result, so they never come here.
func (c *batchCmd) needsSource(e *ServerError) bool {
	switch {
	case c.Digest == "" || !e.unknownScript() && !forbidden(e):
		return false
	case forbidden(e) && strings.Contains(strings.ToLower(e.Message), "evalsha"):
		c.digests.SetDenied(true)
	default:
		c.digests.Missed(time.Now())
	}
	return true
}
