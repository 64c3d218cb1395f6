package main

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"

	"github.com/fdengine/fullduplex/internal/testrig/process"
)

const nodeCount = 3

// cluster is a queue system under test, together with its server processes.
type cluster struct {
	system
	dir   string
	nodes []*process.Process
}

// start starts all nodes and waits until the cluster acknowledges a test job. probe is that job's
// number.
func (c *cluster) start(ctx context.Context, probe int) (err error) {
	for i := range nodeCount {
		args, err := c.nodeCommand(i, filepath.Join(c.dir, strconv.Itoa(i)))
		if err != nil {
			return err
		}
		node, err := process.Start(exec.Command(args[0], args[1:]...), filepath.Join(c.dir, "log"))
		if err != nil {
			return err
		}
		c.nodes = append(c.nodes, node)
	}
	for ; ; time.Sleep(50 * time.Millisecond) {
		attempt, cancel := context.WithTimeout(ctx, time.Second)
		if err = c.connect(attempt); err == nil {
			err = c.submit(attempt, probe)
		}
		cancel()
		if err == nil || ctx.Err() != nil {
			return err
		}
		c.close()
	}
}

func (c *cluster) kill() {
	c.close()
	for _, node := range c.nodes {
		_ = node.Signal(os.Kill) // kill all before waiting, so that no node sees the others die
	}
	for _, node := range c.nodes {
		<-node.Done()
	}
	c.nodes = nil
}

func (c *cluster) logTail() []byte {
	b, _ := os.ReadFile(filepath.Join(c.dir, "log"))
	return b[max(0, len(b)-4096):]
}

// usage returns the highest peak RSS and the most bytes written to storage by any node.
func (c *cluster) usage() (peak, written float64, err error) {
	for _, node := range c.nodes {
		rss, rssErr := node.PeakRSS()
		size, sizeErr := node.Written()
		peak = max(peak, float64(rss))
		written = max(written, float64(size))
		err = errors.Join(err, rssErr, sizeErr)
	}
	if err == nil && written == 0 {
		err = errors.New("nothing was written to storage: set TMPDIR to a directory on a disk")
	}
	return peak, written, err
}
