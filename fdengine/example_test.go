package fdengine_test

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"log"
	"net"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
)

// Three commands share a write, and the connection drops after the first reply. The engine replays
// the GET, but not the INCR, which may have run.
func Example() {
	conns, err := pool.New(pool.Options{Addr: "flaky:1", DialFunc: dialFlaky})
	if err != nil {
		log.Fatal(err)
	}
	defer conns.Close()

	e, err := fdengine.New(fdengine.Options{
		Leaser:   conns,
		Protocol: func() fdengine.Protocol { return lines{} },
	})
	if err != nil {
		log.Fatal(err)
	}
	defer e.Close()

	cmds := []fdengine.Command{
		say{"GET a", fdengine.Replay},
		say{"INCR n", fdengine.NoRetry},
		say{"GET b", fdengine.Replay},
	}
	errs := make([]error, len(cmds))
	if err := e.DoBatch(context.Background(), cmds, errs); err != nil {
		fmt.Println("INCR n:", fdengine.FateOf(errs[1]))
	}
	// Output:
	// GET a
	// GET b
	// INCR n: maybe executed
}

// lines is the protocol: each reply is one line.
type lines struct{}

func (lines) Verdict([]byte, bool) fdengine.Verdict { return fdengine.Verdict{} }
func (lines) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	return bytes.IndexByte(buf, '\n') + 1, 0, fdengine.KindReply, nil
}

// say is a command that prints its reply.
type say struct {
	text  string
	class fdengine.Class
}

func (c say) Spec() fdengine.Spec                      { return fdengine.Spec{Class: c.class} }
func (c say) AppendRequest(dst []byte) ([]byte, error) { return fmt.Appendln(dst, c.text), nil }
func (c say) DecodeReply(r fdengine.Reply) error {
	fmt.Printf("%s", r.Frame)
	return nil
}

func dialFlaky(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		line, err := bufio.NewReader(server).ReadBytes('\n')
		if err != nil {
			return
		}
		if _, err := server.Write(line); err != nil {
			log.Println(err)
		}
	}()
	return client, nil
}
