package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/jobs/internal/httpserve"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/queuepage"
	"github.com/fdengine/fullduplex/redis"
)

// checkTimeout is how long the start and a readiness check wait for a server.
const checkTimeout = 2 * time.Second

func (f *flags) serve() *cobra.Command {
	c := &cobra.Command{
		Use:   "serve [flags]",
		Short: "Serve the web page",
		Long: `Serve the web page of the set. Repeat --to for several sets. Their servers must answer at the start.

Without --token-file, any local client has full access, and the Host header must be localhost, a loopback address or an
--allow-host name. If --to has a password or a client certificate, that needs --trust-local.

With --token-file, enter the token in the browser as the password, with any user name. Listening beyond loopback
requires both a token and TLS.

GET /healthz (the process is up) and GET /readyz (the servers answer) need no token. On SIGINT or SIGTERM, requests in
progress get 5 s to finish. Renewed certificate and key files apply to new connections without a restart.`,
		Example: "  fdqueue --to 'redis://127.0.0.1:6379?set=hooks' serve",
		Args:    cobra.NoArgs,
	}
	var server httpserve.Flags
	server.Add(c)
	c.RunE = func(c *cobra.Command, _ []string) error {
		targets, err := f.targets()
		switch {
		case err != nil:
			return err
		case f.json:
			return errors.New("serve has no output for --json")
		case server.AdmitsAnyone() && slices.ContainsFunc(targets, target.hasCredentials):
			return errors.New("--to has credentials, and every user of this machine would get their access: add --token-file, or --trust-local")
		}
		return server.Serve(c, httpserve.Service{Open: func() (http.Handler, io.Closer, error) { return openPage(c, targets) }})
	}
	return c
}

func (t target) hasCredentials() bool {
	return t.options.Password != "" || t.options.TLS != nil && len(t.options.TLS.Certificates) > 0
}

// sets are served sets, each with a client of its own.
type sets []redis.QueueWorker

func (s sets) Close() (err error) {
	for _, w := range s {
		err = errors.Join(err, w.Client.Close())
	}
	return err
}

// openPage only warns of a set that is empty, since it may be new.
func openPage(c *cobra.Command, targets []target) (http.Handler, io.Closer, error) {
	var opened sets
	for _, t := range targets {
		t.options.Engine.Logger = pool.NewLogger(slog.New(slog.NewTextHandler(c.ErrOrStderr(), nil)))
		client, err := redis.Open(c.Context(), t.options)
		if err != nil {
			return nil, nil, errors.Join(err, opened.Close())
		}
		opened = append(opened, redis.QueueWorker{Client: client, Set: t.set})
	}
	admitAll := func(*http.Request, string) queuepage.Access { return queuepage.Act } // package httpserve has checked the request
	page, err := queuepage.New(queuepage.Options{Sets: opened, Access: admitAll})
	if err != nil {
		return nil, nil, errors.Join(err, opened.Close())
	}

	for _, w := range opened {
		ctx, cancel := context.WithTimeout(c.Context(), checkTimeout)
		if _, err := queueNames(ctx, w); err != nil {
			c.PrintErrln("fdqueue: warning:", err)
		}
		cancel()
	}

	routes := http.NewServeMux()
	routes.Handle("/{$}", page)
	routes.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	routes.HandleFunc("GET /readyz", opened.ready)
	return routes, opened, nil
}

// ready omits the cause of a failure, because it is served without authentication.
func (s sets) ready(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), checkTimeout)
	defer cancel()
	for _, set := range s {
		if _, err := set.Limits(ctx); err != nil {
			http.Error(w, "a server does not answer", http.StatusServiceUnavailable)
			return
		}
	}
	fmt.Fprintln(w, "ok")
}
