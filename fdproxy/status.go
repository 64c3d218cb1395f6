package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/redis/vconn"
	"github.com/fdengine/fullduplex/statuspage"
)

const healthTimeout = 2 * time.Second

// statusHandler serves the status page, the metrics and the health checks. The given context is
// canceled at SIGTERM, after which the readiness checks fail.
func (p *proxy) statusHandler(serving context.Context) http.Handler {
	live := func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") }
	ready := func(w http.ResponseWriter, r *http.Request) {
		if serving.Err() != nil {
			http.Error(w, "shutting down", http.StatusServiceUnavailable)
		} else if _, err := p.check(); err != nil {
			http.Error(w, "the server does not answer PING: "+err.Error(), http.StatusServiceUnavailable)
		} else {
			live(w, r)
		}
	}
	mux := http.NewServeMux()
	mux.Handle("/", statuspage.Handler(p.stats))
	mux.HandleFunc("/metrics", p.serveMetrics)
	mux.HandleFunc("/livez", live)
	mux.HandleFunc("/healthz", ready)
	mux.HandleFunc("/readyz", ready)
	return mux
}

// check pings the server. If that fails, it also returns for how long the checks have been failing.
func (p *proxy) check() (outage time.Duration, err error) {
	began := time.Now()
	if err = p.ping(); err == nil {
		p.downSince.Store(nil)
		return 0, nil
	}
	p.downSince.CompareAndSwap(nil, &began)
	return time.Since(*cmp.Or(p.downSince.Load(), &began)), err
}

// ping sends a PING to the server along the same path as a client's commands.
func (p *proxy) ping() error {
	conn := p.dialer.DialFor(vconn.Peer{Trusted: true, Probe: true})
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(healthTimeout))
	if _, err := io.WriteString(conn, "PING\r\n"); err != nil {
		return err
	}
	reply, err := bufio.NewReader(conn).ReadString('\n')
	if err != nil {
		return err
	}
	switch code, _, _ := strings.Cut(strings.TrimSpace(reply), " "); code {
	// Even an authentication error shows that the server is up, and clients may have their own
	// credentials.
	case "+PONG", "-NOAUTH", "-NOPERM":
		return nil
	}
	return errors.New(strings.TrimSpace(reply[1:]))
}

// stats returns the statistics for the status page.
func (p *proxy) stats() map[string]any {
	p.mu.Lock()
	all := map[string]any{"fdproxy": struct{ Clients, MostClients int }{len(p.mu.clients), p.maxClients}}
	p.mu.Unlock()
	for name, s := range p.dialer.Stats() {
		all[name] = s
	}
	return all
}
