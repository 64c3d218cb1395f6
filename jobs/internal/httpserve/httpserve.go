// Package httpserve is the HTTP server of "jobd api" and "fdqueue serve": their flags, their rules for
// tokens and addresses, and their signals.
package httpserve

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/internal/tlscert"
	"github.com/fdengine/fullduplex/jobs/internal/hostguard"
	"github.com/fdengine/fullduplex/jobs/internal/membudget"
	"github.com/fdengine/fullduplex/jobs/internal/sigcatch"
	"github.com/fdengine/fullduplex/jobs/internal/tlsfiles"
)

// drainTime is how long requests in progress may take after a signal.
const drainTime = 5 * time.Second

// Flags are the options of a command that serves HTTP.
type Flags struct {
	listen     string
	allowHosts []string
	tokenFile  string
	hasToken   func() bool // --token-file was given; an empty name must not turn authentication off
	trustLocal bool
	cert, key  string
	tls        tlsfiles.Files
}

// Add adds the flags to c.
func (f *Flags) Add(c *cobra.Command) {
	fs := c.Flags()
	fs.StringVar(&f.listen, "listen", "127.0.0.1:8080", "`HOST:PORT` to listen on")
	fs.StringSliceVar(&f.allowHosts, "allow-host", nil, "`NAMES` to accept in the Host header besides localhost, separated by commas")
	fs.StringVar(&f.tokenFile, "token-file", "", "`FILE` with the token that requests must present, at least 16 characters")
	f.hasToken = func() bool { return fs.Changed("token-file") }
	fs.BoolVar(&f.trustLocal, "trust-local", false, "without --token-file, let every user of this machine use the secret of --to")
	fs.StringVar(&f.cert, "tls-cert", "", "`FILE` with the certificate for HTTPS, PEM")
	fs.StringVar(&f.key, "tls-key", "", "`FILE` with the private key for --tls-cert, PEM")
}

// AdmitsAnyone reports whether every local user would get in, without --trust-local saying so.
func (f *Flags) AdmitsAnyone() bool { return !f.hasToken() && !f.trustLocal }

// Service is what a command serves.
type Service struct {
	// Open is called once the port is open. The handler must refuse cross-site requests, and pass nothing
	// but health checks at /healthz and /readyz, which need no token.
	Open func() (http.Handler, io.Closer, error)
	// BaseContext, if set, derives the requests' context. draining is closed at SIGINT or SIGTERM.
	BaseContext func(ctx context.Context, draining <-chan struct{}) context.Context
}

// Serve prints the server's URL, and serves until SIGINT or SIGTERM.
func (f *Flags) Serve(c *cobra.Command, service Service) error {
	ctx, stop := signal.NotifyContext(c.Context(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal kills the process immediately
	hangups := sigcatch.Hangups()
	sigcatch.SIGPIPE()
	f.tls.Logger = slog.New(slog.NewTextHandler(c.ErrOrStderr(), nil))

	var routes struct{ http.Handler }
	srv, err := f.server(c.Root().Name(), &routes)
	if err != nil {
		return err
	}
	if service.BaseContext != nil {
		srv.BaseContext = func(net.Listener) context.Context { return service.BaseContext(context.Background(), ctx.Done()) }
	}
	l, err := net.Listen("tcp", srv.Addr)
	if err != nil {
		return err
	}
	defer l.Close()
	handler, client, err := service.Open()
	if err != nil {
		return err
	}
	defer client.Close()
	routes.Handler = handler

	scheme := "http"
	if srv.TLSConfig != nil {
		scheme, l = "https", tls.NewListener(probeListener{l}, srv.TLSConfig)
		srv.ErrorLog = log.New(probeFilter{c.ErrOrStderr()}, "", log.LstdFlags)
		tlscert.WatchDates(ctx, f.tls.Logger.With("file", f.cert), f.tls.Validity)
	}
	fmt.Fprintf(c.OutOrStdout(), "%s://%s/\n", scheme, l.Addr())
	defer srv.Close()
	failed := make(chan error, 1)
	go func() { failed <- srv.Serve(l) }()
	for ctx.Err() == nil {
		select {
		case err := <-failed:
			return err
		case <-hangups:
			f.tls.Reload()
		case <-ctx.Done():
		}
	}

	drain, cancel := context.WithTimeout(context.Background(), drainTime)
	defer cancel()
	if srv.Shutdown(drain) != nil {
		c.PrintErrf("%s: closing connections that are still active after %v\n", c.Root().Name(), drainTime)
	}
	return nil
}

// server returns an HTTP server for h with the token check, Host check and TLS that the flags
// select. It joins all errors in the flags.
func (f *Flags) server(realm string, h http.Handler) (*http.Server, error) {
	errs := []error{hostguard.Validate(f.allowHosts)}
	if f.hasToken() {
		token, err := readToken(f.tokenFile)
		if err != nil {
			errs = append(errs, fmt.Errorf("--token-file: %w", err))
		}
		h = requireToken(token, realm, h)
	}
	if !f.hasToken() || len(f.allowHosts) > 0 {
		h = hostguard.Handler(f.allowHosts, h)
	}
	var config *tls.Config
	if f.cert != "" || f.key != "" {
		var err error
		config, err = f.tls.Open(f.cert, f.key, "")
		errs = append(errs, err)
	}
	addr, err := net.ResolveTCPAddr("tcp", f.listen)
	if err != nil {
		errs = append(errs, fmt.Errorf("--listen: %w", err))
	} else if !addr.IP.IsLoopback() && (!f.hasToken() || f.cert == "" && f.key == "") {
		errs = append(errs, fmt.Errorf("--listen is %q: want a loopback address, or --token-file, --tls-cert and --tls-key", f.listen))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	return &http.Server{
		Addr: addr.String(), Handler: h, TLSConfig: config, ConnContext: membudget.WithConn,
		ReadHeaderTimeout: 10 * time.Second, ReadTimeout: 2 * time.Minute, WriteTimeout: 5 * time.Minute,
	}, nil
}
