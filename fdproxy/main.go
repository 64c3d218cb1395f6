// Command fdproxy lets programs in any language share one connection to a Redis or Valkey server:
// they connect to it in place of the server, and their commands go over the shared engine.
//
//	fdproxy --to redis://127.0.0.1:6379
//
// It does not know the protocol: that is package vconn. A command that may have run when the server
// or its connection went away, and must not run twice, is answered with an error that begins with
// UNCERTAIN; one that was not sent with UNAVAILABLE.
package main

import (
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/fdengine/fullduplex/internal/version"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/vconn"
	"github.com/fdengine/fullduplex/statuspage"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:], os.Stderr); err != nil {
		if !errors.Is(err, flag.ErrHelp) {
			fmt.Fprintln(os.Stderr, "fdproxy:", err)
		}
		stop()
		os.Exit(1)
	}
}

// run serves until ctx ends, and then lets the clients have the replies that are due.
func run(ctx context.Context, args []string, stderr io.Writer) error {
	flags := flag.NewFlagSet("fdproxy", flag.ContinueOnError)
	flags.SetOutput(stderr)
	to := flags.String("to", "redis://127.0.0.1:6379", "the `URL` of the server, of a node of a cluster, or of Sentinels: redis://[[user]:password@]host[:port][/db]?master_name=...")
	listen := flags.String("listen", "127.0.0.1:6380", "`address` for clients: host:port, or the path of a Unix socket")
	cert := flags.String("tls-cert", "", "`file` with a certificate: clients speak TLS then")
	key := flags.String("tls-key", "", "`file` with its key")
	most := flags.Int("max-clients", 10000, "`number` of clients at a time; more are refused")
	status := flags.String("status", "", "`address` of a page that shows what goes on, such as 127.0.0.1:8081; it has no password")
	unread := flags.Int("max-unread", 1<<30, "`bytes` of replies that a client may leave unread before it is disconnected")
	drain := flags.Duration("drain", 10*time.Second, "how long clients are given for the replies that are due, at SIGTERM")
	showVersion := flags.Bool("version", false, "print the version and exit")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if *showVersion {
		_, err := fmt.Println("fdproxy version", version.String())
		return err
	}
	if flags.NArg() > 0 {
		return fmt.Errorf("%q is no option", flags.Arg(0))
	}
	if *most < 1 {
		return fmt.Errorf("--max-clients is %d, it must be at least 1", *most)
	}
	options, err := redis.ParseURL(*to)
	if err != nil {
		return fmt.Errorf("--to: %w", err)
	}
	log := slog.New(slog.NewTextHandler(stderr, nil))
	options.Engine.Logger = pool.NewLogger(log)
	l, err := listenOn(*listen, *cert, *key)
	if err != nil {
		return fmt.Errorf("--listen: %w", err)
	}
	p := &proxy{dialer: &vconn.Dialer{Options: options, FindCluster: true, ErrorReplies: true, MaxUnread: *unread}, most: *most}
	if *status != "" {
		page, err := listenOn(*status, "", "")
		if err != nil {
			return errors.Join(fmt.Errorf("--status: %w", err), l.Close())
		}
		log.Info("status page", "address", page.Addr().String())
		srv := &http.Server{Handler: statuspage.Handler(p.stats), ReadHeaderTimeout: 10 * time.Second}
		defer srv.Close()
		go func() { _ = srv.Serve(page) }() // its error says that it was closed
	}
	log.Info("serving", "address", l.Addr().String(), "server", options.String())
	err = p.serve(ctx, l)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), *drain)
	defer cancel()
	return errors.Join(err, p.shutdown(ctx))
}

// listenOn listens on host:port, or on a Unix socket where there is a slash in address.
func listenOn(address, cert, key string) (net.Listener, error) {
	network := "tcp"
	if strings.Contains(address, "/") {
		network = "unix"
	}
	var config *tls.Config
	if cert != "" || key != "" {
		pair, err := tls.LoadX509KeyPair(cert, key)
		if err != nil {
			return nil, fmt.Errorf("with --tls-cert and --tls-key: %w", err)
		}
		config = &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{pair}}
	}
	l, err := net.Listen(network, address)
	if errors.Is(err, syscall.EADDRINUSE) && abandoned(address) && os.Remove(address) == nil {
		l, err = net.Listen(network, address)
	}
	if err != nil {
		return nil, err
	}
	if config != nil {
		l = tls.NewListener(l, config)
	}
	return l, nil
}

// abandoned says whether path is a socket on which nobody listens: a program that was killed leaves it behind.
func abandoned(path string) bool {
	if file, err := os.Lstat(path); err != nil || file.Mode().Type() != os.ModeSocket {
		return false
	}
	conn, err := net.DialTimeout("unix", path, time.Second)
	if err == nil {
		_ = conn.Close()
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}
