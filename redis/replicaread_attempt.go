package redis

import (
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
)

// attempt returns what a replica is sent for cmd.
func (s *replicaSet) attempt(cmd *Cmd) fdengine.Command {
	if s.primary.owner != nil {
		return shardRead{replicaRead{cmd}}
	}
	return replicaRead{cmd}
}

// replicaRead is a single attempt: it waits for no reconnect and takes any refusal as its reply.
type replicaRead struct{ *Cmd }

// Spec implements fdengine.Speccer.
func (r replicaRead) Spec() fdengine.Spec { return fdengine.Spec{Timeout: r.timeout, FailFast: true} }

// Verdict implements fdengine.Verdicter.
func (replicaRead) Verdict(frames []byte, _ bool) fdengine.Verdict {
	v := judge(errorOf(frames), "")
	v.Then = fdengine.Deliver
	return v
}

// shardRead is a replicaRead in a cluster.
type shardRead struct{ replicaRead }

// DecodeReply implements fdengine.Command. It returns Nil for a reply that the primary must confirm.
func (r shardRead) DecodeReply(reply fdengine.Reply) error {
	if r.mayLackKey(reply.Frame) {
		return Nil
	}
	return r.Cmd.DecodeReply(reply)
}

// mayLackKey reports whether the reply could be that for a missing key. A Redis replica does not
// know that a slot is migrating, and reports a moved key as missing where its primary replies ASK.
func (c *Cmd) mayLackKey(frame []byte) bool {
	r := resp.NewReader(frame)
	if c.entry.Word == "EXISTS" {
		n, err := r.Int()
		return err == nil && int(n) < c.args.Count()-1
	}
	n, err := r.Flat()
	if err != nil {
		return c.isEmptyValue(frame)
	}
	empty := 0
	for range n {
		if value, _ := r.Raw(); c.isEmptyValue(value) {
			empty++
		}
	}
	return empty == n || empty > 0 && c.entry.Word == "MGET"
}

func (c *Cmd) isEmptyValue(frame []byte) bool {
	switch string(frame) {
	case "_\r\n", "$-1\r\n", "*-1\r\n", "$0\r\n\r\n", ":0\r\n", ":-2\r\n", "#f\r\n", "+none\r\n":
		return true
	case ":-1\r\n":
		return c.entry.Word == "BITPOS"
	}
	return false
}

// combinesKeys reports whether the reply could hide from mayLackKey that one of several keys is missing.
func (c *Cmd) combinesKeys() bool {
	switch c.entry.Word {
	case "MGET", "EXISTS":
		return false
	case "SORT_RO": // its patterns name further keys
		return true
	}
	n := 0
	for range c.Keys() {
		n++
	}
	return n > 1
}
