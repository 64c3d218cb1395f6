// Package jobdtest runs jobd clusters as real processes, optionally behind loopback relays, which
// need Linux. It uses only the interfaces that an operator has: the command line, signals, HTTP and
// the client. The exception is [Node.Campaign], which uses the peer protocol.
//
// Its tests execute the procedures of docs/jobd/OPERATIONS.md. The chaos command and the tests of
// cmd/jobd also use this package.
package jobdtest

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/internal/testrig/ports"
	"github.com/fdengine/fullduplex/internal/testrig/process"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// Cluster is a fixed set of nodes. Any subset of them may form the Raft cluster.
type Cluster struct {
	Nodes     []*Node
	Network   Network
	Client    *jobs.Client // has every node's address and no limit on outages
	Binary    string       // path of the jobd binary for operator commands
	Authority *Authority   // nil without TLS

	options jobs.Options
	ctx     context.Context // canceling it closes the relayed connections
	cancel  context.CancelFunc
	release func() // frees the ports
}

// NewCluster prepares size nodes, with their data and logs below dir. It starts none of them.
func NewCluster(dir, binary string, size int) (*Cluster, error) {
	return newCluster(dir, binary, size, nil, true)
}

// NewDirectCluster is [NewCluster] without relays. It runs on any system, and its Network has no effect.
func NewDirectCluster(dir, binary string, size int) (*Cluster, error) {
	return newCluster(dir, binary, size, nil, false)
}

// NewTLSCluster is [NewCluster] with TLS on all connections.
func NewTLSCluster(dir, binary string, size int) (*Cluster, error) {
	a, err := newAuthority(dir)
	if err != nil {
		return nil, err
	}
	return newCluster(dir, binary, size, a, true)
}

func newCluster(dir, binary string, size int, a *Authority, relayed bool) (c *Cluster, err error) {
	first, release, err := ports.Reserve(size)
	if err != nil {
		return nil, err
	}
	c = &Cluster{Binary: binary, Authority: a, release: release}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	for i := range size {
		name, port := fmt.Sprint("node", i+1), first+i
		n := &Node{Name: name, Addr: ports.Addr(port), Dir: filepath.Join(dir, name), Binary: binary, cluster: c, listen: ports.Addr(port)}
		if relayed {
			n.Addr, n.listen = fmt.Sprint(relayHost, ":", port), fmt.Sprint(listenHost, ":", port)
		}
		c.Nodes = append(c.Nodes, n)
	}
	c.Network.nodes = c.Nodes
	if c.options, err = jobs.ParseURL(c.URL()); err == nil {
		c.options.Addrs, c.options.MaxOutage = Addrs(c.Nodes), -1
		c.Client, err = jobs.New(c.options)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// Close kills the nodes and stops the relays. It does not delete data or logs.
func (c *Cluster) Close() {
	if c.Client != nil {
		_ = c.Client.Close()
	}
	c.cancel()
	for _, n := range c.Nodes {
		n.Process().Kill()
	}
	c.Network.wg.Wait()
	c.release()
}

// Addrs returns the advertised addresses of nodes.
func Addrs(nodes []*Node) (addrs []string) {
	for _, n := range nodes {
		addrs = append(addrs, n.Addr)
	}
	return addrs
}

// Without returns a copy of nodes that lacks n.
func Without(nodes []*Node, n *Node) []*Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(m *Node) bool { return m == n })
}

// URL returns the argument for --to.
func (c *Cluster) URL() string {
	hosts := strings.Join(Addrs(c.Nodes), ",")
	if c.Authority == nil {
		return "jobd://" + hosts
	}
	return "jobds://" + hosts + "?tls-ca=" + url.QueryEscape(c.Authority.caFile)
}

// Options returns the options of [Cluster.Client].
func (c *Cluster) Options() jobs.Options { return c.options }

// Command runs jobd and returns its standard output. If it fails, the error wraps an
// [exec.ExitError] and includes the standard error.
func (c *Cluster) Command(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, c.Binary, args...)
	cmd.Stderr = &stderr
	process.KillWithParent(cmd)
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("jobd %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(stderr.String()))
	}
	return string(out), err
}

// Member is an element of the output of jobd member list --json.
type Member struct {
	Addr, ID, Role, State string
}

// Members runs jobd member list, which fails without a leader.
func (c *Cluster) Members(ctx context.Context) (members []Member, err error) {
	out, err := c.Command(ctx, "member", "list", "--to", c.URL(), "--json")
	if err == nil {
		err = json.Unmarshal([]byte(out), &members)
	}
	return members, err
}

// AwaitVoters waits until a leader serves and lists exactly these voters, and returns that leader.
func (c *Cluster) AwaitVoters(ctx context.Context, voters []*Node) (leader *Node, err error) {
	addrs := Addrs(voters)
	err = Await(ctx, "a leader and its voters", func() error {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		stats, err := c.Client.Stats(ctx)
		if err != nil {
			return err
		}
		slices.Sort(stats.Nodes)
		i := slices.Index(addrs, stats.Node)
		if i < 0 || !slices.Equal(stats.Nodes, slices.Sorted(slices.Values(addrs))) {
			return fmt.Errorf("leader %s has the voters %v, want %v", stats.Node, stats.Nodes, addrs)
		}
		leader = voters[i]
		return nil
	})
	return leader, err
}

// AwaitVersion waits until all of nodes report the given cluster version.
func AwaitVersion(ctx context.Context, nodes []*Node, version int) error {
	return Await(ctx, "the cluster version", func() error {
		for _, n := range nodes {
			if err := n.CheckMetric("jobd_cluster_version", version); err != nil {
				return err
			}
		}
		return nil
	})
}

// List returns all jobs that match q.
func (c *Cluster) List(ctx context.Context, q wire.List) (all []wire.Record, err error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	q.Count = wire.MaxCount
	for j, err := range c.Client.All(ctx, q) {
		if err != nil {
			return nil, fmt.Errorf("listing jobs: %w", err)
		}
		all = append(all, j)
	}
	return all, nil
}
