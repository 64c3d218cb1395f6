package testserver

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"testing"
	"time"
)

// StartMemcached runs a memcached and returns when it answers.
func StartMemcached(tb testing.TB) *Process {
	tb.Helper()
	return Start(tb, Spec{
		Binary: "memcached", Package: "memcached",
		Args: func(p Place) []string {
			args := []string{"-l", "127.0.0.1", "-p", strconv.Itoa(p.Port), "-U", "0", "-t", "1"}
			if os.Geteuid() == 0 { // as root, memcached requires -u; switching to another user would clear Pdeathsig
				args = append(args, "-u", "root")
			}
			return args
		},
		Ready: func(ctx context.Context, at Ask) error {
			reply, err := AskMemcached(ctx, at.Addr, "mn\r\n")
			if err == nil && reply != "MN\r\n" {
				err = fmt.Errorf("mn answered %q", reply)
			}
			return err
		},
	})
}

// AskMemcached sends requests on a new connection and returns all their replies.
func AskMemcached(ctx context.Context, addr, requests string) (string, error) {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return "", err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(answerTimeout)); err != nil {
		return "", err
	}
	if _, err := io.WriteString(c, requests+"quit\r\n"); err != nil {
		return "", err
	}
	replies, err := io.ReadAll(c)
	return string(replies), err
}
