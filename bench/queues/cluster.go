package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const nodeCount = 3

// cluster is a system with its server processes.
type cluster struct {
	system
	dir   string
	nodes []*exec.Cmd
}

func freeAddrs(count int) (addrs []string, err error) {
	for range count {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer l.Close()
		addrs = append(addrs, l.Addr().String())
	}
	return addrs, nil
}

// start starts all nodes and returns once the job probe is acknowledged.
func (c *cluster) start(ctx context.Context, probe int) error {
	log, err := os.Create(filepath.Join(c.dir, "log"))
	if err != nil {
		return err
	}
	defer log.Close()
	for i := range nodeCount {
		args, err := c.nodeCommand(i, filepath.Join(c.dir, strconv.Itoa(i)))
		if err != nil {
			return err
		}
		node := exec.Command(args[0], args[1:]...)
		node.Stdout, node.Stderr = log, log
		if err := node.Start(); err != nil {
			return err
		}
		c.nodes = append(c.nodes, node)
	}
	for ; ; time.Sleep(50 * time.Millisecond) {
		attempt, cancel := context.WithTimeout(ctx, time.Second)
		if err = c.connect(attempt); err == nil {
			err = c.submit(attempt, probe)
		}
		if cancel(); err == nil || ctx.Err() != nil {
			return err
		}
		c.close()
	}
}

func (c *cluster) kill() {
	c.close()
	for _, node := range c.nodes {
		_ = node.Process.Kill()
	}
	for _, node := range c.nodes {
		_ = node.Wait()
	}
	c.nodes = nil
}

func (c *cluster) logTail() []byte {
	b, _ := os.ReadFile(filepath.Join(c.dir, "log"))
	return b[max(0, len(b)-4096):]
}

// usage returns the highest peak RSS and the most bytes written to storage by any node.
func (c *cluster) usage() (peak, written float64, err error) {
	read := func(node *exec.Cmd, file, label string) (value float64) {
		b, unreadable := os.ReadFile(fmt.Sprintf("/proc/%d/%s", node.Process.Pid, file))
		_, rest, _ := strings.Cut(string(b), "\n"+label+":")
		if _, absent := fmt.Sscan(rest, &value); absent != nil {
			err = errors.Join(unreadable, fmt.Errorf("process %d reports no %s: it may have exited", node.Process.Pid, label))
		}
		return value
	}
	for _, node := range c.nodes {
		peak, written = max(peak, 1024*read(node, "status", "VmHWM")), max(written, read(node, "io", "write_bytes"))
	}
	if err == nil && written == 0 {
		err = errors.New("nothing was written to storage: set TMPDIR to a directory on a disk")
	}
	return peak, written, err
}
