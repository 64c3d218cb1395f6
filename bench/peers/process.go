package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"sync"
	"time"
)

// processTimeout limits the wait for a child process to reply or exit. On timeout, the process is
// killed.
const processTimeout = 2 * time.Minute

// process is a handle on a child process that runs a benchmark worker or a server. The comment on
// func answer in worker.go describes the protocol for talking to a worker.
type process struct {
	cmd *exec.Cmd
	in  io.WriteCloser
	out *json.Decoder
	// stop closes the input and waits for the exit. Its error includes the standard error output.
	stop func() error
}

func startProcess(program string, args ...string) (*process, error) {
	cmd, stderr := exec.Command(program, args...), new(bytes.Buffer)
	cmd.Stderr = stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	p := &process{cmd: cmd, in: in, out: json.NewDecoder(out)}
	p.stop = sync.OnceValue(func() error {
		defer p.killAfterTimeout().Stop()
		_ = in.Close()
		if err := cmd.Wait(); err != nil {
			text := bytes.TrimSpace(stderr.Bytes())
			return fmt.Errorf("%w: %s", err, text[:min(len(text), 1000)])
		}
		return nil
	})
	return p, nil
}

func (p *process) killAfterTimeout() *time.Timer {
	return time.AfterFunc(processTimeout, func() { _ = p.cmd.Process.Kill() })
}

// request asks worker p to measure for the given length of time, and returns its reply.
func request[R any](p *process, length time.Duration) (R, error) {
	// The write fails only if the worker has exited, and then reading the reply reports why.
	_ = json.NewEncoder(p.in).Encode(length)
	return receive[R](p)
}

// receive reads one reply. If there is none, it stops the process and returns the cause.
func receive[R any](p *process) (r R, err error) {
	defer p.killAfterTimeout().Stop()
	if err := p.out.Decode(&r); err != nil {
		return r, errors.Join(fmt.Errorf("no reply: %w", err), p.stop())
	}
	return r, nil
}
