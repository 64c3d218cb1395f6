package vconn

import (
	"crypto/rand"
	"fmt"
	"strings"
	"sync"
)

// Two servers behind a balancer can report the same address. Without their run ids, a WAIT therefore
// needs proof that its connection and the shared one see the same state.

const (
	maxProofs = 64

	replyNoProof = "-ERR WAIT cannot cover writes on a shared connection: grant INFO, or SET and DEL on the keys fullduplex:wait:*\r\n"
)

// proofs holds the dedicated connections that are proven to reach the server of one shared connection.
type proofs struct {
	mu struct {
		sync.Mutex
		links map[string]bool // by local address and time of creation
	}
}

func (p *proofs) has(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.links[name]
}

func (p *proofs) add(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.links == nil || len(p.mu.links) == maxProofs {
		p.mu.links = map[string]bool{}
	}
	p.mu.links[name] = true
}

// proveServer returns errUnconfirmable if l reaches another server than the client's writes did. It
// returns a refusal for the client if the server allows no test.
func (w *worker) proveServer(l *link) (refusal []byte, err error) {
	if w.cluster {
		return nil, nil
	}
	for _, t := range w.writes {
		if t.atWrite.server.runID != "" && runIDOf(l) != "" {
			continue
		}
		shared := t.backend.shared.Load()
		if shared == nil || t.master.Engine().Stats().Sessions != t.atWrite.sessions {
			return nil, errUnconfirmable // the connection of the writes is gone
		}
		name := fmt.Sprint(l.conn.LocalAddr(), infoOf(l.conn).created)
		if shared.proofs.has(name) {
			continue
		}

		marker := "fullduplex:wait:" + rand.Text()
		same, tested := w.shareChannel(l, t, marker)
		if !tested && t.backend.session.db == w.session.db {
			same, tested = w.shareKey(l, t, marker)
		}
		switch {
		case !tested:
			return []byte(replyNoProof), nil
		case !same:
			return nil, errUnconfirmable
		}
		shared.proofs.add(name)
	}
	return nil, nil
}

// shareChannel reports whether the shared connection of t sees a subscription of l.
func (w *worker) shareChannel(l *link, t writeTarget, channel string) (same, tested bool) {
	change := func(command string) bool {
		x := single(command, channel)
		x.pubsub = true
		return w.roundTrip(l, x) == nil && !isError(x.reply)
	}
	// A user who could not unsubscribe would leave l unusable.
	if !change("UNSUBSCRIBE") || !change("SUBSCRIBE") {
		return false, false
	}

	count := single("PUBSUB", "NUMSUB", channel)
	tested = w.share(t.master, count) == nil && !isError(count.reply)
	change("UNSUBSCRIBE")
	return strings.HasSuffix(string(count.reply), ":1\r\n"), tested
}

// shareKey reports whether l sees a key that the shared connection of t has just set.
func (w *worker) shareKey(l *link, t writeTarget, key string) (same, tested bool) {
	set, del := single("SET", key, "", "PX", "60000"), single("DEL", key)
	tested = w.share(t.master, set) == nil && !isError(set.reply) && w.roundTrip(l, del) == nil && !isError(del.reply)
	return string(del.reply) == ":1\r\n", tested
}
