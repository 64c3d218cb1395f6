package fdengine_test

import (
	"bytes"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// A command can reach the engine through several methods, and in several forms that save copies or
// allocations. This file lets a test state a rule once, and check it on each of these routes.

// route submits commands in order without waiting for replies, and then returns their outcomes.
type route struct {
	name string
	send func(r *rig, cmds ...*scripted.Cmd) []error
}

// forEachRoute runs f with a new rig for each route.
func forEachRoute(t *testing.T, routes []route, o setup, f func(t *testing.T, r *rig, via route)) {
	t.Helper()
	for _, via := range routes {
		t.Run(via.name, func(t *testing.T) {
			bubble(t, o, func(t *testing.T, r *rig) { f(t, r, via) })
		})
	}
}

// retryingRoutes are the routes on which the engine itself retries a refused command.
var retryingRoutes = routesThrough(map[string]sendFunc{
	"Do":      sendByDo,
	"Submit":  sendBySubmit,
	"DoBatch": sendByBatch,
})

// specRoutes are the routes on which each command has its own Spec.
var specRoutes = slices.Concat(retryingRoutes, routesThrough(map[string]sendFunc{"pipeline": sendByPipeline}))

var allRoutes = slices.Concat(specRoutes, []route{
	{"encoded", func(r *rig, cmds ...*scripted.Cmd) []error { return sendEncoded(r, preEncode(cmds, false)) }},
	{"encoded with payloads", func(r *rig, cmds ...*scripted.Cmd) []error { return sendEncoded(r, preEncode(cmds, true)) }},
})

// routesNamed returns the routes with the given names, for a test that would be slow on all.
func routesNamed(names ...string) (routes []route) {
	for _, name := range names {
		routes = append(routes, allRoutes[slices.IndexFunc(allRoutes, func(via route) bool { return via.name == name })])
	}
	return routes
}

type sendFunc func(r *rig, cmds []fdengine.Command) []error

// routesThrough returns a route for each of the methods and each form of command.
func routesThrough(methods map[string]sendFunc) (routes []route) {
	for method, send := range methods {
		for form, wrap := range commandForms {
			routes = append(routes, route{method + " " + form, func(r *rig, cmds ...*scripted.Cmd) []error {
				wrapped := make([]fdengine.Command, len(cmds))
				for i, c := range cmds {
					wrapped[i] = wrap(c)
				}
				return send(r, wrapped)
			}})
		}
	}

	slices.SortFunc(routes, func(a, b route) int { return strings.Compare(a.name, b.name) })
	return routes
}

func sendByDo(r *rig, cmds []fdengine.Command) []error {
	errs := make([]error, len(cmds))
	var callers sync.WaitGroup
	for i, cmd := range cmds {
		callers.Go(func() { errs[i] = r.Do(bg, cmd) })
		synctest.Wait()
	}
	callers.Wait()
	return errs
}

func sendBySubmit(r *rig, cmds []fdengine.Command) []error {
	errs := make([]error, len(cmds))
	var pending sync.WaitGroup
	for i, cmd := range cmds {
		done := fdengine.CompletionFunc(func(_ fdengine.Command, err error) {
			errs[i] = err
			pending.Done()
		})

		pending.Add(1)
		if err := r.Submit(bg, cmd, done); err != nil {
			done(cmd, err)
		}
	}
	pending.Wait()
	return errs
}

func sendByBatch(r *rig, cmds []fdengine.Command) []error {
	errs := make([]error, len(cmds))
	_ = r.DoBatch(bg, cmds, errs)
	return errs
}

func sendByPipeline(r *rig, cmds []fdengine.Command) []error {
	errs := make([]error, len(cmds))
	_ = r.DoBatch(&attempt.Pipeline{Context: bg, State: attempt.State{Began: time.Now()}}, cmds, errs)
	return errs
}

func sendEncoded(r *rig, encoded *attempt.Encoded) []error {
	return sendEncodedAs(r, &attempt.Pipeline{Context: bg}, encoded)
}

func sendEncodedAs(r *rig, p *attempt.Pipeline, encoded *attempt.Encoded) []error {
	errs := make([]error, len(encoded.List))
	p.Encoded = encoded
	_ = r.DoBatch(p, nil, errs)
	return errs
}

var commandForms = map[string]func(*scripted.Cmd) fdengine.Command{
	"plain":    func(c *scripted.Cmd) fdengine.Command { return c },
	"Splitter": func(c *scripted.Cmd) fdengine.Command { return splitsLastArg{c} },
	"Encoder":  func(c *scripted.Cmd) fdengine.Command { return encodesItself{c} },
}

// splitsLastArg is a Splitter whose payload is its last argument, if it has arguments.
type splitsLastArg struct{ *scripted.Cmd }

func (c splitsLastArg) AppendSplit(_ fdengine.Command, dst []byte) (request []byte, at int, payload string) {
	request, _ = c.AppendRequest(dst)
	if len(c.Args) == 0 {
		return request, 0, ""
	}

	payload = c.Args[len(c.Args)-1]
	at = len(request) - len(payload) - len("\r\n")
	return append(request[:at], "\r\n"...), at, payload
}

// encodesItself is an attempt.Encoder. It leaves a command that Traits cannot describe to the engine.
type encodesItself struct{ *scripted.Cmd }

func (c encodesItself) Describe() (fdengine.Command, attempt.Traits) {
	s := c.Traits
	return c.Cmd, attempt.Traits{Class: s.Class, Flags: attempt.Flags{Opaque: s.Opaque, FailFast: s.FailFast}, Budget: int32(s.Budget), Timeout: s.Timeout}
}

func (c encodesItself) Encode(dst []byte, _ int, split bool) (request []byte, afterPayload int, payload string) {
	if c.Traits.Frames != 0 || c.Traits.Skip != 0 || c.Traits.Atomic {
		return nil, 0, ""
	}
	if !split {
		request, _ = c.AppendRequest(dst)
		return request, 0, ""
	}

	request, at, payload := splitsLastArg(c).AppendSplit(c, dst)
	return request, len(request) - at, payload
}

// preEncode encodes cmds as a client's pipeline does. The budget is that of the first command.
func preEncode(cmds []*scripted.Cmd, payloads bool) *attempt.Encoded {
	encoded := &attempt.Encoded{Receiver: echoReceiver(cmds), Budget: cmds[0].Traits.Budget}
	for _, c := range cmds {
		request, afterPayload, payload := encodesItself{c}.Encode(nil, 0, payloads)
		encoded.Bytes = append(encoded.Bytes, request...)
		if payload != "" {
			encoded.Payloads = append(encoded.Payloads, attempt.Payload{At: len(encoded.Bytes) - afterPayload, Value: payload})
		}
		encoded.End(len(request)+len(payload), c.Traits.Class, c.Traits.Opaque)
	}
	return encoded
}

// echoReceiver is an attempt.Receiver to which a reply is plain if it is the command's token.
type echoReceiver []*scripted.Cmd

func (cmds echoReceiver) Name(i int) string { return cmds[i].Name() }

func (cmds echoReceiver) Receive(i int, frame []byte) error {
	return cmds[i].DecodeReply(fdengine.Reply{Frame: frame, Sends: 1})
}

func (cmds echoReceiver) ReceivePlain(from, to int, buf []byte) (n, size int) {
	for ; from+n < to; n++ {
		frame := scripted.AppendBulk(nil, cmds[from+n].Token)
		if !bytes.HasPrefix(buf[size:], frame) {
			break
		}
		_ = cmds.Receive(from+n, frame)
		size += len(frame)
	}
	return n, size
}

// requestOfSize returns a command whose request has exactly size bytes.
func requestOfSize(token string, size int) *scripted.Cmd {
	rest := size - len(scripted.AppendRequest(nil, "ECHO", token))
	return &scripted.Cmd{Token: token, Args: []string{textOfBulk(rest)}}
}

// textOfBulk returns a text whose bulk string has exactly size bytes. The text has a long period, so
// that a misplaced piece changes it.
func textOfBulk(size int) string {
	const alphabet = "abcdefghijklmnopqrstuvwxyz0123456789_"
	for digits := 1; digits < 10; digits++ {
		if n := size - len("$\r\n\r\n") - digits; n >= 0 && len(itoa(n)) == digits {
			return strings.Repeat(alphabet, n/len(alphabet)+1)[:n]
		}
	}
	panic("no bulk string has " + itoa(size) + " bytes")
}
