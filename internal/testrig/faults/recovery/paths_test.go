package recovery

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing/synctest"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/vconn"
)

// path is a row of the table: one way to make a call.
type path struct {
	name    string
	request string // the first request sent, with its words joined by "|"; * matches any words
	traits  trait
	call    func(x *caller) error
}

// trait is a property of a call path that has a documented recovery rule.
type trait uint32

const (
	idempotent    trait = 1 << iota
	script              // a script, whose error replies may come from the script itself
	byDigest            // sent with RunScript, which tries EVALSHA first
	transaction         // part of the caller's transaction
	ordered             // sent on a Stream
	async               // canceling the context has no effect once the command is queued
	dedicated           // the call borrows a dedicated connection
	lent                // the caller holds a connection from Lend
	watch               // the command under test is the WATCH that Client.Watch sends
	waits               // sent with DoAndWait
	cursor              // a scan, for which the client checks which server process issued the cursor
	cached              // a cached read, sent in a transaction that tracks its key
	fromReplica         // the first send goes to a replica
	several             // another part of the call runs on the second master
	fanOut              // the client checks the topology before and after the call
	keyless             // the command has no key, so it is never redirected
	clusterOnly         // tested only on a cluster; on a single server it is a plain command
	deduplicated        // a producer's batch, which the server deduplicates
	hasOlder            // the typed method falls back to an older command on servers that lack the new one
	fateOnly            // sent with Fire, so the caller learns only the command's fate and not its reply
	virtual             // sent through vconn, without call options, context or interceptors
	pipelined           // follows a command on another key in a pipeline
	encoded             // a pipeline, which can keep its commands in the encoded form
	sentAlone           // a lone caller can write the command itself
	noCallOptions       // no Timeout or FailFast
)

func (p *path) is(t trait) bool { return p.traits&t != 0 }

const (
	source = "return 1"
	job    = "a job"
)

var (
	lua   = redis.NewScript(source)
	value = strings.Repeat("A", 16<<10) // large enough that a Cmd references the caller's bytes instead of copying them
	eval  = "EVAL|" + source + "|1|" + key + "|" + value
	byKey = func(name string) string { return name + "|" + key }
)

var paths = []path{
	{"typed write", byKey("INCR"), sentAlone, func(x *caller) error { return errOf(x.typed().Incr(x.ctx, key)) }},
	{"typed read", byKey("GET"), idempotent | sentAlone, func(x *caller) error { return errOf(x.typed().Get(x.ctx, key)) }},
	{"typed call with an older form", byKey("PEXPIRE") + "|1000", hasOlder, func(x *caller) error {
		return errOf(x.typed().PExpire(x.ctx, key, time.Second))
	}},
	{"Do", byKey("INCR"), sentAlone, func(x *caller) error { return x.do(x.client.Do, redis.Incr(key)) }},
	{"Do of a script", eval, script, func(x *caller) error { return x.do(x.client.Do, lua.Eval([]string{key}, value)) }},
	{"Submit", byKey("SET") + "|" + value, idempotent | async, func(x *caller) error {
		return x.submit(func(v []byte) *redis.Cmd { return redis.Set(key, v).AllowReplay() })
	}},
	{"Submit of a script", eval, script | async, func(x *caller) error {
		return x.submit(func(v []byte) *redis.Cmd { return lua.Eval([]string{key}, v) })
	}},
	{"Fire", byKey("INCR"), async | fateOnly, func(x *caller) error {
		return x.fire(func([]byte) *redis.Cmd { return redis.Incr(key) })
	}},
	{"Fire of a script", eval, script | async | fateOnly, func(x *caller) error {
		return x.fire(func(v []byte) *redis.Cmd { return lua.Eval([]string{key}, v) })
	}},
	{"Stream write", byKey("INCR"), ordered, func(x *caller) error { return x.do(x.client.Stream().Do, redis.Incr(key)) }},
	{"Stream read", byKey("GET"), ordered | idempotent, func(x *caller) error { return x.do(x.client.Stream().Do, redis.Get(key)) }},
	{"pipelined write", byKey("INCR"), encoded | pipelined | sentAlone, func(x *caller) error {
		return x.pipelined(func(p *redis.Pipeline) func() error { return p.Incr(key).Err })
	}},
	{"pipelined read", byKey("GET"), encoded | pipelined | idempotent | sentAlone, func(x *caller) error {
		return x.pipelined(func(p *redis.Pipeline) func() error { return p.Get(key).Err })
	}},
	{"pipelined script", eval, encoded | pipelined | script, func(x *caller) error {
		return x.pipelined(func(p *redis.Pipeline) func() error { return p.RunScript(lua, []string{key}, value).Err })
	}},
	{"pipelined idempotent script", eval, encoded | pipelined | script | idempotent, func(x *caller) error {
		return x.pipelined(func(p *redis.Pipeline) func() error { return p.RunScript(lua.AllowReplay(), []string{key}, value).Err })
	}},
	{"pipeline of one write", byKey("INCR"), encoded | sentAlone, func(x *caller) error {
		return x.typed().Pipelined(x.ctx, func(p *redis.Pipeline) error { p.Incr(key); return nil })
	}},
	{"started write", byKey("INCR"), encoded, func(x *caller) error {
		p := x.typed().Pipeline()
		p.Incr(key)
		return p.Start(x.ctx).Wait()
	}},
	{"started read", byKey("GET"), encoded | pipelined | idempotent, func(x *caller) error {
		p := x.typed().Pipeline()
		p.Exists(otherKey)
		result := p.Get(key)
		_ = p.Start(x.ctx).Wait()
		return result.Err()
	}},
	{"started transaction", byKey("INCR"), transaction, func(x *caller) error {
		p := x.typed().TxPipeline()
		p.Incr(key)
		return p.Start(x.ctx).Wait()
	}},
	{"transaction", byKey("INCR"), transaction, func(x *caller) error {
		p := x.typed().TxPipeline()
		p.Incr(key)
		return p.Exec(x.ctx)
	}},
	{"idempotent transaction", byKey("INCR"), transaction | idempotent, func(x *caller) error {
		p := x.typed().With(redis.CallOptions{Retry: redis.RetryAlways}).TxPipeline()
		p.Incr(key)
		return p.Exec(x.ctx)
	}},
	{"RunScript", "EVALSHA|" + lua.Digest() + "|1|" + key + "|" + value, script | byDigest, func(x *caller) error {
		return errOf(x.typed().RunScript(x.ctx, lua, []string{key}, value))
	}},
	{"idempotent RunScript", "EVALSHA|" + lua.Digest() + "|1|" + key + "|" + value, script | byDigest | idempotent, func(x *caller) error {
		return errOf(x.typed().RunScript(x.ctx, lua.AllowReplay(), []string{key}, value))
	}},
	{"Blocking", byKey("BLPOP") + "|0", dedicated, func(x *caller) error {
		return x.client.Blocking(x.ctx, x.limited(redis.NewCmd("BLPOP", key, 0)))
	}},
	{"Watch", byKey("WATCH"), dedicated | watch | noCallOptions, func(x *caller) error {
		return x.client.Watch(x.ctx, func(*redis.Conn) error { return nil }, key)
	}},
	{"lent connection", byKey("GET"), dedicated | lent | idempotent, func(x *caller) error {
		conn, err := x.client.Lend(x.ctx)
		if err != nil {
			return err
		}
		defer conn.Close()
		return x.do(conn.Do, redis.Get(key))
	}},
	{"DoAndWait", byKey("INCR"), dedicated | waits, func(x *caller) error {
		return errOf(x.client.DoAndWait(x.ctx, x.limited(redis.Incr(key)), redis.WaitOptions{Replicas: 1}))
	}},
	{"DoAndWait of a script", eval, dedicated | waits | script, func(x *caller) error {
		return errOf(x.client.DoAndWait(x.ctx, x.limited(lua.Eval([]string{key}, value)), redis.WaitOptions{Replicas: 1}))
	}},
	{"scan of a key", byKey("HSCAN") + "|0", idempotent | cursor, func(x *caller) error {
		return x.do(x.client.Do, redis.NewCmd("HSCAN", key, 0))
	}},
	{"scan of a cluster", "SCAN|0", idempotent | keyless | clusterOnly, func(x *caller) error {
		return x.do(x.client.Do, redis.NewCmd("SCAN", 0))
	}},
	{"cached read", byKey("GET"), idempotent | cached, func(x *caller) error { return errOf(x.typed().WithCache(time.Minute).Get(x.ctx, key)) }},
	{"replica read", byKey("GET"), idempotent | fromReplica, func(x *caller) error { return errOf(x.typed().Get(x.ctx, key)) }},
	{"split write", byKey("DEL"), several | clusterOnly, func(x *caller) error { return errOf(x.typed().Del(x.ctx, otherKey, key)) }},
	{"split read", byKey("MGET"), several | clusterOnly | idempotent, func(x *caller) error {
		return errOf(x.typed().MGet(x.ctx, otherKey, key))
	}},
	{"fan-out write", "FLUSHDB", several | clusterOnly | fanOut | keyless, func(x *caller) error { return x.typed().FlushDB(x.ctx) }},
	{"fan-out read", "DBSIZE", several | clusterOnly | fanOut | keyless | idempotent, func(x *caller) error {
		return errOf(x.typed().DBSize(x.ctx))
	}},
	{"producer", "EVAL|*|" + job, idempotent | deduplicated, (*caller).push},
	{"vconn write", byKey("INCR"), virtual | noCallOptions, func(x *caller) error { return x.dialed("INCR", key) }},
	{"vconn read", byKey("GET"), virtual | noCallOptions | idempotent, func(x *caller) error { return x.dialed("GET", key) }},
	{"vconn blocking", byKey("BLPOP") + "|0", virtual | noCallOptions | dedicated, func(x *caller) error {
		return x.dialed("BLPOP", key, "0")
	}},
}

// caller holds the context, clients and options for the call under test.
type caller struct {
	ctx     context.Context
	client  *redis.Client
	dialer  *vconn.Dialer
	options redis.CallOptions
}

func errOf[T any](_ T, err error) error { return err }

func (x *caller) typed() *redis.Commands { return x.client.With(x.options) }

func (x *caller) limited(cmd *redis.Cmd) *redis.Cmd {
	if x.options.FailFast {
		cmd.FailFast()
	}
	return cmd.WithTimeout(x.options.Timeout)
}

// do sends cmd, and returns an error if the call changed the command's Spec.
func (x *caller) do(send func(context.Context, fdengine.Command) error, cmd *redis.Cmd) error {
	before := x.limited(cmd).Spec()
	err := send(x.ctx, cmd)
	if after := cmd.Spec(); after != before {
		return fmt.Errorf("the Spec changed from %+v to %+v", before, after)
	}
	return err
}

type completion chan error

func (c completion) Complete(_ fdengine.Command, err error) { c <- err }

// submit sends a command with Submit and waits for its result. It overwrites the argument as soon
// as Submit returns, to check that the client copied it.
func (x *caller) submit(build func(value []byte) *redis.Cmd) error {
	v, done := []byte(value), make(completion, 1)
	if err := x.client.Submit(x.ctx, x.limited(build(v)), done); err != nil {
		return err
	}
	copy(v, bytes.ToLower(v))
	return <-done
}

// fire sends a command with Fire, overwrites its argument, and derives the call's error from
// Stats.Fire.
func (x *caller) fire(build func(value []byte) *redis.Cmd) error {
	v := []byte(value)
	_ = x.client.Fire(x.limited(build(v)))
	copy(v, bytes.ToLower(v))
	for ; ; time.Sleep(5 * time.Millisecond) {
		synctest.Wait()
		switch s := x.client.Stats().Fire; {
		case s.Succeeded == 1:
			return nil
		case s.Failed == 1:
			return &fdengine.CallError{Fate: fdengine.Answered}
		case s.Dropped == 1:
			return &fdengine.CallError{Fate: fdengine.NotSent}
		case s.Maybe == 1:
			return &fdengine.CallError{Fate: fdengine.MaybeExecuted}
		}
	}
}

// pipelined sends the command under test in a pipeline, after a command on another key, and returns
// its error.
func (x *caller) pipelined(queue func(*redis.Pipeline) (result func() error)) error {
	p := x.typed().Pipeline()
	p.Exists(otherKey)
	result := queue(p)
	_ = p.Exec(x.ctx)
	return result()
}

func (x *caller) push() error {
	p, err := redis.NewListProducer(x.client, redis.ProducerOptions{Key: key, Timeout: x.options.Timeout, FailFast: x.options.FailFast})
	if err != nil {
		return err
	}
	defer p.Close()
	return p.Push(x.ctx, job)
}

// dialed sends a request on a virtual connection, and converts its reply to an error.
func (x *caller) dialed(words ...string) error {
	conn, err := x.dialer.DialContext(x.ctx, "tcp", first)
	if err != nil {
		return err
	}
	defer conn.Close()
	if _, err := conn.Write(scripted.AppendRequest(nil, words...)); err != nil {
		return err
	}
	line, err := bufio.NewReader(conn).ReadString('\n')
	code, message, _ := strings.Cut(line, " ")
	switch {
	case err != nil:
		return err
	case code == "-UNCERTAIN":
		return &fdengine.CallError{Fate: fdengine.MaybeExecuted, Cause: errors.New(line)}
	case code == "-UNAVAILABLE":
		return &fdengine.CallError{Fate: fdengine.NotSent, Cause: errors.New(line)}
	case code[0] == '-':
		return &redis.ServerError{Code: code[1:], Message: message}
	}
	return nil
}
