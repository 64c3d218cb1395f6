package queuepage

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/fdengine/fullduplex/internal/httptoken"
	"github.com/fdengine/fullduplex/internal/jobpage"
	"github.com/fdengine/fullduplex/internal/queueset"
	"github.com/fdengine/fullduplex/redis"
)

// Access is what a request may do with a set.
type Access int

// The levels of access.
const (
	Denied Access = iota // nothing
	Read                 // see queues and jobs, with their payloads and errors
	Act                  // also change them
)

// Options configure [New]. They need Sets, and either Access or at least one token.
type Options struct {
	// Sets are the sets to show, which must have different names. Only Client and Set are used.
	Sets []redis.QueueWorker

	// Token lets a request act, and ReadToken lets it read. Each has at least 16 bytes, or is empty. A browser
	// asks for it as the password, with any user name. Use HTTPS beyond loopback.
	Token, ReadToken string

	// Access decides about each request, for a program that has a login of its own. It is called concurrently,
	// and once for each set. A request that it denies all sets gets status 403.
	Access func(r *http.Request, set string) Access
}

func (o Options) validate() error {
	var faults []error
	fault := func(format string, args ...any) {
		faults = append(faults, fmt.Errorf("queuepage: %w: %s", redis.ErrInvalidArgument, fmt.Sprintf(format, args...)))
	}

	if len(o.Sets) == 0 {
		fault("Sets is empty")
	}
	for i, w := range o.Sets {
		if err := queueset.CheckName(w.Set); err != nil {
			fault("Sets[%d].Set %v", i, err)
		}
		if w.Client == nil {
			fault("Sets[%d].Client is nil", i)
		}
		if slices.ContainsFunc(o.Sets[:i], func(other redis.QueueWorker) bool { return other.Set == w.Set }) {
			fault("two sets have the name %q: serve them separately", w.Set)
		}
	}

	hasToken := o.Token != "" || o.ReadToken != ""
	isShort := func(token string) bool { return token != "" && len(token) < httptoken.MinLength }
	switch {
	case !hasToken && o.Access == nil:
		fault("nobody could get in: set Token, ReadToken or Access")
	case hasToken && o.Access != nil:
		fault("Access and the tokens exclude each other")
	case isShort(o.Token) || isShort(o.ReadToken):
		fault("a token must have at least %d bytes", httptoken.MinLength)
	case hasToken && o.Token == o.ReadToken:
		fault("Token and ReadToken are equal, so readers could act")
	}
	return errors.Join(faults...)
}

func (o Options) accessOf(r *http.Request, set string) Access {
	switch {
	case o.Access != nil:
		return o.Access(r, set)
	case httptoken.Has(r, o.Token):
		return Act
	case httptoken.Has(r, o.ReadToken):
		return Read
	}
	return Denied
}

// New returns the handler of the page. It does no I/O, and its error matches [redis.ErrInvalidArgument].
func New(o Options) (http.Handler, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}

	h := &handler{options: o, page: jobpage.Set()}
	for _, w := range o.Sets {
		h.sets = append(h.sets, newSet(w))
	}
	return h, nil
}

type handler struct {
	options     Options
	page        jobpage.Page
	sets        []*set
	crossOrigin http.CrossOriginProtection
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	call := h.admit(r)
	name := call.query.Get("route")
	method := r.Method
	if method == http.MethodHead {
		method = http.MethodGet
	}

	switch serve, known := routes[method+" "+name]; {
	case call.set == nil && len(call.otherSets) > 0:
		refuse(w, http.StatusNotFound, fmt.Sprintf("there is no set %.60q; want one of %q", call.query.Get("set"), call.otherSets))
	case call.set == nil && h.options.Access == nil:
		httptoken.Demand(w, "queues")
	case call.set == nil:
		refuse(w, http.StatusForbidden, "you may not see this page")
	case method == http.MethodGet && name == "":
		h.page.HTML.ServeHTTP(w, r)
	case h.isCrossSite(r):
		refuse(w, http.StatusForbidden, "cross-site requests are refused; a reverse proxy without HTTPS must pass on the Host header")
	case method == http.MethodGet && name == "page.js":
		h.page.Script.ServeHTTP(w, r)
	case !known:
		refuse(w, http.StatusNotFound, "no such route")
	case method != http.MethodGet && !call.mayAct:
		refuse(w, http.StatusForbidden, "you may only read")
	default:
		call.run(w, serve)
	}
}

// admit finds the set that r names, or else the first, among those that it may read.
func (h *handler) admit(r *http.Request) *call {
	c := &call{request: r, query: r.URL.Query(), otherSets: []string{}}
	for _, s := range h.sets {
		name := s.worker.Set
		switch access := h.options.accessOf(r, name); {
		case access != Read && access != Act:
		case c.set == nil && cmp.Or(c.query.Get("set"), name) == name:
			c.set, c.mayAct = s, access == Act
		default:
			c.otherSets = append(c.otherSets, name)
		}
	}
	return c
}

// isCrossSite also covers reads, so that a service's permissive CORS headers give no jobs away.
func (h *handler) isCrossSite(r *http.Request) bool {
	asChange := *r
	asChange.Method = http.MethodPost
	return h.crossOrigin.Check(&asChange) != nil
}
