package main

import (
	"bytes"
	"errors"
	"fmt"
	"strings"

	"github.com/fdengine/fullduplex/fdengine"
)

// ErrMiss means that the key does not exist.
var ErrMiss error = answer("memcached: cache miss")

// answer is an error that the server reported. Its Fate method keeps the engine from wrapping it.
type answer string

func (a answer) Error() string     { return string(a) }
func (answer) Fate() fdengine.Fate { return fdengine.Answered }

var errKey = errors.New("memcached: a key has 1 to 250 bytes, without spaces or control characters")

// command is one request and its result. The flag k makes the server repeat the key in its reply.
type command struct {
	verb, key string
	args      string // the rest of the line, and the value if there is one
	class     fdengine.Class
	value     string
}

func get(key string) *command {
	return &command{verb: "mg", key: key, args: "k v", class: fdengine.Replay}
}

func set(key, value string) *command {
	return &command{verb: "ms", key: key, args: fmt.Sprintf("%d k\r\n%s", len(value), value), class: fdengine.NoRetry}
}

// incr adds one to a counter, which it creates if necessary. It is not idempotent.
func incr(key string) *command {
	return &command{verb: "ma", key: key, args: "k v N0 J1", class: fdengine.NoRetry}
}

func (c *command) Name() string { return c.verb }

func (c *command) Spec() fdengine.Spec { return fdengine.Spec{Class: c.class} }

func (c *command) AppendRequest(dst []byte) ([]byte, error) {
	if len(c.key) == 0 || len(c.key) > 250 || strings.ContainsFunc(c.key, func(r rune) bool { return r <= ' ' || r == 0x7f }) {
		return dst, errKey
	}
	return fmt.Appendf(dst, "%s %s %s\r\n", c.verb, c.key, c.args), nil
}

// Verdict closes the connection if the reply belongs to another command.
func (c *command) Verdict(frame []byte, maybe bool) fdengine.Verdict {
	switch {
	case isError(frame):
		return protocol{}.Verdict(frame, maybe)
	case !c.owns(frame):
		return fdengine.Verdict{Conn: fdengine.Cut}
	}
	return fdengine.Verdict{}
}

func (c *command) DecodeReply(r fdengine.Reply) error {
	line, value, _ := strings.Cut(string(r.Frame), "\r\n") // copies: r.Frame is reused
	switch {
	case isError(r.Frame):
		return answer("memcached: " + line)
	case !c.owns(r.Frame):
		return &fdengine.CallError{Fate: fdengine.MaybeExecuted, Cause: errors.New("memcached: reply for another key")}
	case strings.HasPrefix(line, "EN"):
		return ErrMiss
	case strings.HasPrefix(line, "NS"):
		return answer("memcached: not stored")
	}
	c.value = strings.TrimSuffix(value, "\r\n")
	return nil
}

// owns reports whether the reply names the command's key.
func (c *command) owns(frame []byte) bool {
	line, _, _ := bytes.Cut(frame, []byte("\r\n"))
	return bytes.HasSuffix(line, []byte(" k"+c.key))
}

func isError(frame []byte) bool {
	_, _, kind, _ := protocol{}.Next(frame)
	return kind == fdengine.KindRefusal
}
