package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"
	"unicode/utf8"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/jobs/internal/dirsync"
	"github.com/fdengine/fullduplex/jobs/internal/node"
	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/internal/textfile"
)

func backupCommand(s std) *cobra.Command {
	c := &cobra.Command{
		Use:   "backup [--to URL | DIR] FILE",
		Short: "Save all jobs, from the leader or a stopped node's directory",
		Long: `Save all jobs to FILE, for jobd --restore. FILE is replaced only by a complete, verified backup.

A backup from the leader has every job acknowledged before it began. A backup from a stopped node's DIR lacks whatever
the cluster acknowledged without that node. DIR is not changed.`,
		Example: `  jobd backup --to jobd://127.0.0.1:9991 jobs.backup
  jobd backup /var/lib/jobd jobs.backup`,
		Args: cobra.RangeArgs(1, 2),
	}
	where := to(c)
	c.RunE = func(c *cobra.Command, args []string) error {
		if len(args) == 2 && c.Flags().Changed("to") {
			return errors.New("give either --to or DIR, not both")
		}
		a, err := newAdmin(*where, s)
		if err != nil {
			return err
		}
		ctx, stop := signal.NotifyContext(c.Context(), syscall.SIGINT, syscall.SIGTERM)
		defer stop()
		name := args[len(args)-1]
		var sum node.Summary
		err = replaceFile(name, func(f io.Writer) (err error) {
			if len(args) == 2 {
				sum, err = node.Backup(args[0], f)
			} else {
				sum, err = a.backup(ctx, f)
			}
			return err
		})
		if err == nil {
			fmt.Fprintf(s.out, "saved %d jobs to %s; last change at %s\n", sum.Jobs, name, sum.Time.UTC().Format(time.RFC3339))
		}
		return err
	}
	return c
}

// replaceFile writes a file atomically and durably.
func replaceFile(name string, write func(io.Writer) error) error {
	if old, err := os.Lstat(name); name == "-" || err == nil && !old.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file: want jobd backup [--to URL | DIR] FILE", name)
	}
	dir := filepath.Dir(name)
	if base := filepath.Base(name); (base == "node" || base == "log" || base == "log.new") && isNodeDir(dir) {
		return fmt.Errorf("%s belongs to a node: choose another name", name)
	}
	f, err := os.CreateTemp(dir, filepath.Base(name)+".*.partial")
	if path, ok := errors.AsType[*os.PathError](err); ok {
		err = path.Err // keep the temporary file's name out of the message
	}
	if err != nil {
		return fmt.Errorf("cannot create %s: %w", name, err)
	}
	defer os.Remove(f.Name())
	if err := errors.Join(write(f), f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), name); err != nil {
		return err
	}
	return dirsync.Sync(vfs.Default, dir)
}

// backup downloads the leader's state into to, and verifies it while streaming.
func (a *admin) backup(ctx context.Context, to io.Writer) (node.Summary, error) {
	var body io.ReadCloser
	err := untilLeader(ctx, leaderWait, func() (err error) {
		body, err = a.requestBackup(ctx)
		return err
	})
	if err != nil {
		return node.Summary{}, err
	}
	defer body.Close()
	discard := func([]byte) (queue.Ref, error) { return queue.Ref{Segment: 1}, nil }
	state, err := queue.ReadStored(io.TeeReader(body, to), nil, discard)
	if err != nil {
		return node.Summary{}, fmt.Errorf("the download failed, and nothing was saved: %w", err)
	}
	return node.Summary{Jobs: state.Len(), Time: state.Time()}, nil
}

func (a *admin) requestBackup(ctx context.Context) (io.ReadCloser, error) {
	found, err := a.survey(ctx)
	if err != nil {
		return nil, err
	}
	if err := found.outOfReach(); err != nil {
		return nil, fmt.Errorf("no reachable leader: %w", err)
	}
	leader := found.leader
	if leader == "" {
		return nil, errors.New("the cluster has no reachable leader: stop a node and run jobd backup DIR FILE")
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+leader+"/backup", nil)
	if err != nil {
		return nil, err
	}
	if secret := a.client.Secret; secret != "" {
		if !utf8.ValidString(secret) { // probably read from a UTF-16 file; decode it, because a header cannot carry UTF-16
			secret = textfile.Secret(secret)
		}
		request.Header.Set("Authorization", "Bearer "+secret)
	}
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
		conn, err := a.client.Dial(ctx, addr) // uses TLS for a jobds:// URL
		return idleConn{conn}, err
	}}
	reply, err := transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	if reply.StatusCode != http.StatusOK {
		defer reply.Body.Close()
		why, _ := io.ReadAll(io.LimitReader(reply.Body, 1024))
		return nil, fmt.Errorf("%s: %s: %q", leader, reply.Status, bytes.TrimSpace(why))
	}
	return reply.Body, nil
}

// idleConn fails a download that makes no progress for a minute.
type idleConn struct{ net.Conn }

func (c idleConn) Read(b []byte) (int, error) {
	_ = c.SetReadDeadline(time.Now().Add(time.Minute))
	return c.Conn.Read(b)
}
