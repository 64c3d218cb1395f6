package server

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/jobs/internal/hostguard"
)

// httpIdle is how long a write to an HTTP client may block.
const httpIdle = 10 * time.Minute

func (s *Server) routes() http.Handler {
	mux := http.NewServeMux()
	health := func(path string, serve http.HandlerFunc) {
		mux.Handle("GET "+path, serve) // matches HEAD too
		mux.Handle("OPTIONS "+path, serve)
	}
	health("/healthz", func(w http.ResponseWriter, _ *http.Request) {
		if !s.node.Healthy() {
			http.Error(w, "stopping", http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	})
	health("/readyz", func(w http.ResponseWriter, r *http.Request) {
		switch err := s.node.Ready(); {
		case err == nil:
			fmt.Fprintln(w, "ok")
		case s.authorized(r):
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		default: // do not reveal the reason, which may name other nodes
			http.Error(w, "not ready", http.StatusServiceUnavailable)
		}
	})
	mux.Handle("GET /metrics", s.private(func(w http.ResponseWriter) {
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		s.metrics(w)
	}))
	mux.Handle("GET /backup", s.private(s.backup))
	if s.o.Secret != "" {
		return mux
	}
	return hostguard.Handler(append([]string{s.o.Addr, s.o.Listen}, s.o.AllowHosts...), mux)
}

func (s *Server) authorized(r *http.Request) bool {
	header := r.Header.Get("Authorization")
	scheme, token, _ := strings.Cut(header, " ")
	return s.o.Secret == "" || s.isSecret(header) || strings.EqualFold(scheme, "Bearer") && (s.isSecret(token) || s.isSecret(strings.TrimLeft(token, " ")))
}

func (s *Server) private(serve func(http.ResponseWriter)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if !s.authorized(r) {
			w.Header().Set("WWW-Authenticate", `Bearer realm="jobd"`)
			http.Error(w, "want the header Authorization: Bearer SECRET", http.StatusUnauthorized)
			return
		}
		serve(w)
	}
}

// backup serves a backup of the leader's state. It sets Content-Length, so that any HTTP client
// notices an interrupted download.
func (s *Server) backup(w http.ResponseWriter) {
	state, err := s.snapshot()
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	defer state.Release()
	size, err := state.BackupSize()
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.FormatInt(size, 10))
	_ = state.WriteBackup(w)
}

// http serves one HTTP request and closes the connection. first is the request's first byte, which
// the caller has consumed. It calls arrived once the request's header is complete.
func (s *Server) http(c net.Conn, first byte, arrived func()) {
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		arrived()
		s.handler.ServeHTTP(w, r)
	})

	l := &oneConn{conns: make(chan net.Conn, 1), addr: c.LocalAddr()}
	l.conns <- httpConn{c, io.MultiReader(strings.NewReader(string(first)), c), sync.OnceFunc(func() { close(l.conns) })}
	server := &http.Server{
		Handler: handler, ReadTimeout: 10 * time.Second, MaxHeaderBytes: 64 << 10,
		ErrorLog: slog.NewLogLogger(s.o.Log.Handler(), slog.LevelWarn),
	}
	server.SetKeepAlivesEnabled(false)
	_ = server.Serve(l)
}

// oneConn is a listener that yields a single connection. Accept fails once that connection is
// closed.
type oneConn struct {
	conns chan net.Conn
	addr  net.Addr
}

func (l *oneConn) Accept() (net.Conn, error) {
	if c, ok := <-l.conns; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (l *oneConn) Addr() net.Addr { return l.addr }
func (l *oneConn) Close() error   { return nil }

type httpConn struct {
	net.Conn
	from   io.Reader
	closed func()
}

func (c httpConn) Read(b []byte) (int, error) { return c.from.Read(b) }

func (c httpConn) Write(b []byte) (int, error) {
	_ = c.SetWriteDeadline(time.Now().Add(httpIdle))
	return c.Conn.Write(b)
}

func (c httpConn) Close() error {
	defer c.closed()
	return c.Conn.Close()
}
