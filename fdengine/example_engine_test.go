package fdengine_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"sync"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

// startEngine returns an engine with the protocol of the package example. Its connections are
// in-memory pipes, and serve plays the server on each of them.
func startEngine(o fdengine.Options, serve func(net.Conn)) (e *fdengine.Engine, stop func()) {
	conns, err := pool.New(pool.Options{Addr: "example:1", DialFunc: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			defer server.Close()
			serve(server)
		}()
		return client, nil
	}})
	if err != nil {
		log.Fatal(err)
	}
	o.Leaser, o.Protocol = conns, func() fdengine.Protocol { return lines{} }
	if e, err = fdengine.New(o); err != nil {
		log.Fatal(err)
	}
	return e, func() { e.Close(); conns.Close() }
}

func echoAll(conn net.Conn) { io.Copy(conn, conn) }

// query is a command that keeps its reply.
type query struct {
	text, reply string
	spec        fdengine.Spec
}

func (q *query) Spec() fdengine.Spec                      { return q.spec }
func (q *query) AppendRequest(dst []byte) ([]byte, error) { return fmt.Appendln(dst, q.text), nil }

func (q *query) DecodeReply(r fdengine.Reply) error {
	q.reply = string(r.Frame[:len(r.Frame)-1]) // a copy, because the engine reuses Frame
	return nil
}

// Concurrent callers share one connection, and each gets its own reply.
func ExampleEngine_Do() {
	e, stop := startEngine(fdengine.Options{}, echoAll)
	defer stop()

	var callers sync.WaitGroup
	for _, name := range []string{"ann", "bob", "cy"} {
		callers.Go(func() {
			q := &query{text: "hello " + name}
			err := e.Do(context.Background(), q)
			fmt.Println(name, "got", q.reply, err)
		})
	}
	callers.Wait()
	fmt.Println("connections:", e.Stats().Sessions)
	// Unordered output:
	// ann got hello ann <nil>
	// bob got hello bob <nil>
	// cy got hello cy <nil>
	// connections: 1
}

// Submit returns before the reply. If the server falls behind, the queue fills up: then TrySubmit
// fails, and Submit waits for room.
func ExampleEngine_Submit_backpressure() {
	resume := make(chan struct{})
	e, stop := startEngine(fdengine.Options{Window: 1, Queue: 1}, func(conn net.Conn) {
		<-resume
		echoAll(conn)
	})
	defer stop()
	done := fdengine.CompletionFunc(func(cmd fdengine.Command, err error) { fmt.Println(cmd.(*query).reply, err) })
	submit := func(text string) {
		if err := e.Submit(context.Background(), &query{text: text}, done); err != nil {
			log.Fatal(err)
		}
	}

	submit("job 1") // in flight
	submit("job 2") // queued
	err := e.TrySubmit(&query{text: "job 3"}, done)
	fmt.Println("queue full:", errors.Is(err, fdengine.ErrQueueFull))

	close(resume)
	submit("job 3") // waits for room
	e.Shutdown(context.Background())
	<-e.Done() // the last completion has returned
	// Output:
	// queue full: true
	// job 1 <nil>
	// job 2 <nil>
	// job 3 <nil>
}

// SubmitAll pipelines a sequence of any length in bounded memory.
func ExampleSubmitAll() {
	e, stop := startEngine(fdengine.Options{}, echoAll)
	defer stop()

	jobs := func(yield func(*query) bool) {
		for i := range 10_000 {
			if !yield(&query{text: fmt.Sprint("job ", i)}) {
				return
			}
		}
	}
	answered := 0
	for q, err := range fdengine.SubmitAll(context.Background(), e, jobs) {
		if err == nil && q.reply == q.text {
			answered++
		}
	}
	fmt.Println(answered, "answered")
	// Output: 10000 answered
}

// A command is replayed only within its retry budget. This server hangs up on every request.
func Example_spentBudget() {
	e, stop := startEngine(fdengine.Options{}, func(conn net.Conn) { conn.Read(make([]byte, 64)) })
	defer stop()

	err := e.Do(context.Background(), &query{text: "GET a", spec: fdengine.Spec{Class: fdengine.Replay, Budget: 2}})
	if failure, ok := errors.AsType[*fdengine.CallError](err); ok {
		fmt.Println("budget spent:", errors.Is(err, fdengine.ErrBudget))
		fmt.Println(failure.Sends, "sends,", failure.Fate)
	}
	// Output:
	// budget spent: true
	// 3 sends, maybe executed
}

// buggyQuery is a command whose decoder panics.
type buggyQuery struct{ query }

func (*buggyQuery) DecodeReply(fdengine.Reply) error { panic("unexpected reply") }

// A panic in a decoder fails that command and retires its connection. The engine carries on with a
// new one.
func Example_panicRetiresConnection() {
	e, stop := startEngine(fdengine.Options{}, echoAll)
	defer stop()

	err := e.Do(context.Background(), &buggyQuery{query{text: "GET a"}})
	if p, ok := errors.AsType[*panics.Error](err); ok {
		fmt.Println(p)
	}
	fmt.Println("next command:", e.Do(context.Background(), &query{text: "GET b"}))
	stats := e.Stats()
	fmt.Println("connections:", stats.Sessions, "retired:", stats.Retired)
	// Output:
	// panic in DecodeReply: unexpected reply
	// next command: <nil>
	// connections: 2 retired: 1
}
