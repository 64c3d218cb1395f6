package testserver

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"strconv"
	"testing"
	"time"
)

// LostPerKill is the number of acknowledged jobs that a beanstalkd with a binlog may lose each time
// it is killed. Compaction moves old jobs to the newest binlog file, but deletes the oldest file
// before that file's last job has been rewritten. A kill between the two steps loses the job. No
// file size (-s) prevents this, and compaction cannot be turned off. Observed with version 1.12.
const LostPerKill = 1

// StartBeanstalkd runs beanstalkd with the extra arguments args, and returns when it answers. With
// "-b", "." it keeps a binlog in its own working directory, so that jobs survive a Restart.
func StartBeanstalkd(tb testing.TB, args ...string) *Process {
	tb.Helper()
	return Start(tb, Spec{
		Binary: "beanstalkd", Package: "beanstalkd", Ready: probeBeanstalkd,
		Args: func(p Place) []string {
			return append([]string{"-l", "127.0.0.1", "-p", strconv.Itoa(p.Port)}, args...)
		},
	})
}

// probeBeanstalkd is the readiness probe for beanstalkd. It sends list-tube-used, which has no side
// effects.
func probeBeanstalkd(ctx context.Context, at Ask) error {
	c, err := (&net.Dialer{}).DialContext(ctx, "tcp", at.Addr)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(answerTimeout)); err != nil {
		return err
	}
	if _, err := c.Write([]byte("list-tube-used\r\n")); err != nil {
		return err
	}
	line, err := bufio.NewReader(c).ReadString('\n')
	if err == nil && line != "USING default\r\n" {
		err = fmt.Errorf("list-tube-used answered %q", line)
	}
	return err
}
