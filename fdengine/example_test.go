package fdengine_test

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
)

type lines struct{} // the protocol: each reply is one line

func (lines) Verdict([]byte, bool) fdengine.Verdict { return fdengine.Verdict{} }
func (lines) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	return bytes.IndexByte(buf, '\n') + 1, 0, fdengine.KindReply, nil
}

type say struct { // a command
	text  string
	class fdengine.Class
}

func (c say) Spec() fdengine.Spec                      { return fdengine.Spec{Class: c.class} }
func (c say) AppendRequest(dst []byte) ([]byte, error) { return fmt.Appendln(dst, c.text), nil }
func (c say) DecodeReply(r fdengine.Reply) error       { fmt.Printf("%s", r.Frame); return nil }

func dialFlaky(context.Context, string, string) (net.Conn, error) { // the server echoes one line and hangs up
	client, server := net.Pipe()
	go func() { line, _ := bufio.NewReader(server).ReadBytes('\n'); server.Write(line); server.Close() }()
	return client, nil
}

// Three commands share a write, and the connection drops after the first reply. The engine replays
// the GET, but not the INCR, which may have run.
func Example() {
	conns, _ := pool.New(pool.Options{Addr: "flaky:1", DialFunc: dialFlaky}) // New fails only for invalid options
	defer conns.Close()
	e, _ := fdengine.New(fdengine.Options{Leaser: conns, Protocol: func() fdengine.Protocol { return lines{} }})
	defer e.Close()
	cmds := []fdengine.Command{say{"GET a", fdengine.Replay}, say{"INCR n", fdengine.NoRetry}, say{"GET b", fdengine.Replay}}
	errs := make([]error, len(cmds))
	e.DoBatch(context.Background(), cmds, errs)
	fmt.Println("INCR n:", fdengine.FateOf(errs[1]))
	// Output:
	// GET a
	// GET b
	// INCR n: maybe executed
}
