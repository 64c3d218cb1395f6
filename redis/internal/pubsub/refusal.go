package pubsub

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/pool"
)

// restoreError is the server's refusal to subscribe to a topic again.
type restoreError struct {
	topic topic
	err   error
}

func (e restoreError) Error() string {
	return "redis: cannot restore the " + e.topic.String() + ": " + e.err.Error()
}
func (e restoreError) Unwrap() error { return e.err }

// logUnrestored logs that a connection failed with err before its topics were confirmed, once until
// they are. A redirect or a lost connection is logged only if it keeps happening.
func (s *subscriber) logUnrestored(err error) {
	s.unrestored++
	notable := s.unrestored > 3 || errors.As(err, new(restoreError))
	if notable && !s.logged && s.ctx.Err() == nil {
		s.logged = true
		s.host.Dial.Pool.Logger.Log(slog.LevelWarn, "a subscription could not be restored", "error", err)
	}
}

// refusedDial reports whether the permanent error err is a refused login or a bad certificate.
func (s *subscriber) refusedDial(err error) bool {
	if !errors.As(err, new(*pool.DialError)) {
		return false
	}
	badCertificate := errors.As(err, new(*tls.CertificateVerificationError))
	return badCertificate || s.host.Dial.Handshake.Types.ReplyOf(err) != nil
}

// outlasts reports whether to reconnect despite the permanent error err. An established
// subscription retries a refused dial for MaxOutage, because its user may be being recreated, or
// the certificate renewed. Meanwhile it retries refused topics too, since that user may get its
// rights in a later step.
func (s *subscriber) outlasts(err error) bool {
	if s.refusals == 0 {
		if !s.established || !s.refusedDial(err) {
			return false
		}
		s.refusedSince = time.Now()
	}
	s.refusals++
	return time.Since(s.refusedSince) < s.host.Dial.MaxOutage
}

// passOver records that master failed with the permanent error err. It reports whether master
// merely counts as down, because other masters of its cluster may serve the subscription. After a
// master's first refusal, it sets s.next to one that has not refused.
func (s *subscriber) passOver(master *Host, err error) bool {
	failed, _ := errors.AsType[*pool.DialError](err)
	switch {
	case !s.refusedDial(err), failed.Phase == pool.PhaseFind: // in discovery, all nodes have refused
		return false
	case s.feed:
		return true
	case s.host.Cluster == nil, s.channelOwner() != nil:
		return false
	}
	first := !slices.Contains(s.refusedBy, master)
	if first {
		s.refusedBy = append(s.refusedBy, master)
	}
	others := slices.DeleteFunc(s.host.Cluster.Hosts(), func(h *Host) bool { return slices.Contains(s.refusedBy, h) })
	if first && len(others) > 0 {
		s.next = others[0]
	}
	return len(others) > 0
}
