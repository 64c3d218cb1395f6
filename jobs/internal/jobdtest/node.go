package jobdtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/internal/testrig/process"
)

// Failover is the --failover timeout that nodes are started with by default.
const Failover = 500 * time.Millisecond

// A node behind a relay uses one port number on two loopback addresses.
const (
	relayHost  = "127.0.0.3"
	listenHost = "127.0.0.4"
)

// Node represents one machine: an address, a data directory and at most one jobd process. Only one
// goroutine at a time may configure, start or stop it. Queries are safe for concurrent use.
type Node struct {
	Name string
	Addr string // advertised address; the relay, if any, listens here while the process runs
	Dir  string

	Binary  string   // path of the jobd binary for the next start
	Wrapper []string // a command that execs Binary, such as env

	cluster *Cluster
	listen  string
	process atomic.Pointer[process.Process]
}

// String returns the node's name.
func (n *Node) String() string { return n.Name }

// Process returns the latest process, or the zero value before the first start.
func (n *Node) Process() Process { return Process{n.process.Load()} }

// Launch starts jobd without waiting for it. peers becomes --peers and must include n.
func (n *Node) Launch(ctx context.Context, peers []*Node, flags ...string) error {
	var relay net.Listener
	if n.listen != n.Addr {
		if err := Await(ctx, "the previous relay to close", func() (err error) {
			relay, err = net.Listen("tcp", n.Addr)
			return err
		}); err != nil {
			return err
		}
	}
	args := slices.Concat(n.Wrapper, []string{
		n.Binary, "--peers", strings.Join(Addrs(peers), ","), "--id", strconv.Itoa(slices.Index(peers, n) + 1),
		"--listen", n.listen, "--failover", Failover.String(),
	}, n.cluster.Authority.flags(), flags, []string{n.Dir})
	p, err := Start(exec.Command(args[0], args[1:]...), n.Dir+".log")
	if err == nil {
		n.process.Store(p.Process)
	}
	if relay == nil {
		return err
	}
	if err != nil {
		return errors.Join(err, relay.Close())
	}
	network := &n.cluster.Network
	network.wg.Go(func() { network.serve(n.cluster.ctx, relay, n) })
	network.wg.Go(func() {
		<-p.Done()
		_ = relay.Close()
	})
	return nil
}

// Start is [Node.Launch] followed by a wait until the node answers requests.
func (n *Node) Start(ctx context.Context, peers []*Node, flags ...string) error {
	if err := n.Launch(ctx, peers, flags...); err != nil {
		return err
	}
	return n.awaitOK(ctx, "/metrics") // FirstRelease has no /healthz
}

// ErrExited means that a node that should be running is not.
var ErrExited = errors.New("the process has exited")

// AwaitReady waits until /readyz returns 200. It returns [ErrExited] if the node exits first.
func (n *Node) AwaitReady(ctx context.Context) error { return n.awaitOK(ctx, "/readyz") }

func (n *Node) awaitOK(ctx context.Context, path string) error {
	p := n.Process()
	err := Await(ctx, n.Name, func() (err error) {
		if p.Running() {
			_, err = n.Get(path)
		}
		return err
	})
	if !p.Running() {
		return fmt.Errorf("%s: %w", n, ErrExited)
	}
	return err
}

// AwaitFailure waits for the node to exit with code 1 and a message that contains reason.
func (n *Node) AwaitFailure(ctx context.Context, reason string) error {
	p := n.Process()
	err := p.AwaitExit(ctx, 1)
	if err == nil && !strings.Contains(p.Output(), reason) {
		err = fmt.Errorf("%s exited without mentioning %q: %s", n, reason, p.Output())
	}
	return err
}

// Wipe kills the node and leaves its directory empty.
func (n *Node) Wipe() error {
	n.Process().Kill()
	return errors.Join(os.RemoveAll(n.Dir), os.Mkdir(n.Dir, 0o700))
}

// Get fetches an HTTP path, bypassing the relay. Any status other than 200 is an error.
func (n *Node) Get(path string) (string, error) {
	scheme, config := "http://", n.cluster.Authority.TLS()
	if config != nil {
		scheme = "https://"
	}
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: config}}
	resp, err := client.Get(scheme + n.listen + path)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s%s: %s: %s", n, path, resp.Status, strings.TrimSpace(string(body)))
	}
	return string(body), err
}

// CheckMetric returns an error unless the metric has the given value.
func (n *Node) CheckMetric(name string, want int) error {
	body, err := n.Get("/metrics")
	if err == nil && !strings.Contains(body, fmt.Sprintf("\n%s %d\n", name, want)) {
		err = fmt.Errorf("%s: %s is not %d", n, name, want)
	}
	return err
}
