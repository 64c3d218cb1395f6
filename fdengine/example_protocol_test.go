package fdengine_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"strings"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
)

// memcached frames replies: one line, followed by a value if the line is "VA <size>".
type memcached struct{}

func (memcached) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	line, _, whole := bytes.Cut(buf, []byte("\r\n"))
	if !whole {
		return 0, len(buf) + 1, fdengine.KindReply, nil
	}
	n = len(line) + 2
	if bytes.HasPrefix(line, []byte("VA ")) {
		var size uint32
		if _, err := fmt.Sscanf(string(line), "VA %d", &size); err != nil {
			return 0, 0, fdengine.KindReply, err // closes the connection
		}
		n += int(size) + 2
	}
	if len(buf) < n {
		return 0, n, fdengine.KindReply, nil
	}
	return n, 0, fdengine.KindReply, nil
}

// Verdict is never called, because Next reports no refusals.
func (memcached) Verdict([]byte, bool) (v fdengine.Verdict) { return v }

// request is one command and its result.
type request struct {
	text  string
	class fdengine.Class // NoRetry by default; Replay if idempotent
	value string
}

func (r *request) Spec() fdengine.Spec                      { return fdengine.Spec{Class: r.class} }
func (r *request) AppendRequest(dst []byte) ([]byte, error) { return append(dst, r.text...), nil }
func (r *request) DecodeReply(reply fdengine.Reply) error {
	line, value, _ := strings.Cut(string(reply.Frame), "\r\n")
	if r.value = strings.TrimSuffix(value, "\r\n"); line != "HD" && !strings.HasPrefix(line, "VA ") {
		return errors.New("memcached: " + line)
	}
	return nil
}

// greet checks a new connection with one round trip.
func greet(_ context.Context, d *pool.Dial) error {
	if _, err := io.WriteString(d.Conn, "mn\r\n"); err != nil {
		return err
	}
	reply := make([]byte, 4)
	if _, err := io.ReadFull(d.Conn, reply); err != nil {
		return err
	}
	if string(reply) != "MN\r\n" {
		return pool.ErrForeign
	}
	return nil
}

func Example_protocol() {
	conns, err := pool.New(pool.Options{Addr: startMemcached(), Handshake: greet})
	if err != nil {
		log.Fatal(err)
	}
	defer conns.Close()
	e, err := fdengine.New(fdengine.Options{Leaser: conns, Protocol: func() fdengine.Protocol { return memcached{} }})
	if err != nil {
		log.Fatal(err)
	}
	defer e.Close()
	get := &request{text: "mg greeting v\r\n", class: fdengine.Replay}
	fmt.Println(e.Do(context.Background(), &request{text: "ms greeting 5\r\nhello\r\n"}))
	fmt.Println(e.Do(context.Background(), get), get.value)
	// Output:
	// <nil>
	// <nil> hello
}
