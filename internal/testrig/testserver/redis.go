package testserver

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// RedisOptions configure a redis-server. With the zero value, it persists nothing.
type RedisOptions struct {
	Binary string   // default FULLDUPLEX_REDIS_SERVER, else redis-server; must accept redis-server's arguments
	Args   []string // extra arguments, such as "--appendonly", "yes"; they override the defaults
	Config string   // path of a configuration file, which arguments override; a Sentinel writes to it
	First  []string // a command to send to the server after each start
	Unix   bool     // listen on a unix socket too
	TLS    bool     // listen with TLS too; the test is skipped if the build lacks TLS
	// Cluster runs the server as a Redis Cluster with one master. It serves immediately after each
	// start.
	Cluster bool

	Password string // password of the default user; Do and Witness authenticate with it
}

// Redis is a running redis-server.
type Redis struct {
	*Process
	socket    string
	password  string
	first     []string
	cluster   bool
	tlsPort   int
	clientTLS *tls.Config
}

// StartRedis runs a redis-server and returns when it answers PING with PONG.
func StartRedis(tb testing.TB, o RedisOptions) *Redis {
	tb.Helper()
	o.Binary = cmp.Or(o.Binary, redisBinary())
	r := &Redis{password: o.Password, first: o.First, cluster: o.Cluster}
	extra := o.Args
	if !slices.Contains(o.Args, "--sentinel") {
		extra = append(strings.Fields(os.Getenv("FULLDUPLEX_REDIS_FLAGS")), extra...)
	}
	if versionOf(o.Binary).AtLeast(7, 0) { // older servers always allow DEBUG
		extra = append([]string{"--enable-debug-command", "local"}, extra...)
	}
	if o.Password != "" {
		extra = append([]string{"--requirepass", o.Password}, extra...)
	}
	if o.Unix {
		// Avoid tb.TempDir, because a socket path is limited to about 100 bytes.
		dir, err := os.MkdirTemp("", "fd")
		if err != nil {
			tb.Fatal(err)
		}
		tb.Cleanup(func() { _ = os.RemoveAll(dir) })
		r.socket = filepath.Join(dir, "s")
		extra = append([]string{"--unixsocket", r.socket}, extra...)
	}
	if o.TLS {
		extra = append(r.tlsArgs(tb, o.Binary), extra...)
	}
	if o.Cluster {
		extra = append([]string{"--cluster-enabled", "yes"}, extra...)
		r.first = []string{"CLUSTER", "FAILOVER", "TAKEOVER"}
		if o.TLS { // otherwise the node advertises its plaintext port to TLS clients
			extra = append(extra, "--tls-cluster", "yes")
		}
	}
	r.Process = Start(tb, Spec{
		Binary: o.Binary, Package: "redis-server", Ready: r.probe,
		Args: func(p Place) []string {
			if o.Cluster {
				writeNodes(tb, p, versionOf(o.Binary))
			}
			args := append([]string{
				"--port", strconv.Itoa(p.Port), "--bind", "127.0.0.1", "--dir", p.Dir, "--daemonize", "no",
				"--save", "", "--appendonly", "no",
			}, extra...)
			if o.Config != "" {
				args = slices.Insert(args, 0, o.Config)
			}
			return args
		},
	})
	return r
}

// writeNodes writes a nodes.conf in which the node is the replica of a dead master, so that it can
// take over all slots at once. A node that starts as a master refuses to serve for two seconds.
func writeNodes(tb testing.TB, p Place, v Version) {
	tb.Helper()
	self, gone := strings.Repeat("a", 40), strings.Repeat("b", 40)
	var shard string
	if v.AtLeast(7, 2) { // without a shard id, Valkey 9.1 crashes on SPUBLISH
		shard = ",,shard-id=" + gone
	}
	nodes := fmt.Sprintf("%s :0@0%s myself,slave %s 0 0 0 connected\n%s 127.0.0.1:1@10001%s master - 0 0 1 connected 0-%d\n"+
		"vars currentEpoch 1 lastVoteEpoch 0\n", self, shard, gone, gone, shard, slots-1)
	if err := os.WriteFile(filepath.Join(p.Dir, "nodes.conf"), []byte(nodes), 0o600); err != nil {
		tb.Fatal(err)
	}
}

// probe is the readiness probe for Redis. It checks that the server answers PING and has the
// expected process id, and then sends r.first if that is set.
func (r *Redis) probe(ctx context.Context, at Ask) error {
	w, err := r.dial(ctx, at.Addr)
	if err != nil {
		return err
	}
	defer w.Close()
	v, err := w.Do("PING")
	if err == nil && v != "PONG" {
		err = fmt.Errorf("PING answered %v", v)
	}
	if err != nil {
		return err
	}
	v, err = w.Do("INFO", "server")
	if err == nil && !strings.Contains(text(v), fmt.Sprintf("\r\nprocess_id:%d\r\n", at.Pid)) {
		err = fmt.Errorf("another server answers on %s", at.Addr)
	}
	if err == nil && r.cluster {
		err = clusterUp(w)
	}
	if err == nil && r.first != nil {
		_, err = w.Do(r.first...)
	}
	return err
}

// clusterUp fails until the node has evaluated its cluster, a moment after it begins to answer. If it
// took over before that, it would wait the two seconds of a new master.
func clusterUp(w *Witness) error {
	v, err := w.Do("CLUSTER", "INFO")
	if err == nil && !strings.Contains(text(v), "cluster_state:ok") {
		err = errors.New("the cluster is not up yet")
	}
	return err
}

// dial opens a Witness connection and authenticates it if the server has a password.
func (r *Redis) dial(ctx context.Context, addr string) (*Witness, error) {
	w, err := NewWitness(ctx, "tcp", addr, nil)
	if err != nil || r.password == "" {
		return w, err
	}
	if _, err := w.Do("AUTH", r.password); err != nil {
		_ = w.Close()
		return nil, err
	}
	return w, nil
}

// tlsArgs creates a certificate and returns the server's TLS arguments. If binary lacks TLS
// support, it skips or fails the test; see [Missing].
func (r *Redis) tlsArgs(tb testing.TB, binary string) []string {
	tb.Helper()
	cert := NewCertificate(tb)
	r.clientTLS = cert.Client
	r.tlsPort = freePorts(tb, 1)
	args := []string{
		"--tls-port", strconv.Itoa(r.tlsPort), "--tls-cert-file", cert.CertFile, "--tls-key-file", cert.KeyFile,
		"--tls-ca-cert-file", cert.CertFile, "--tls-auth-clients", "no",
	}
	if why := tlsUnsupported(tb, binary, args); why != "" {
		Missing(tb, binary+" cannot serve TLS: "+why)
	}
	return args
}

// Crash is Kill9 for a test that relies on the append-only file. With I/O threads, Redis 8.8.0 replies
// before it writes that file, so SIGKILL would lose acknowledged writes. Such a server is told to exit at
// once instead, which completes the file and still leaves commands unanswered. It must not be paused.
func (r *Redis) Crash() {
	r.tb.Helper()
	if strings.Contains(os.Getenv("FULLDUPLEX_REDIS_FLAGS"), "--io-threads") {
		_, _ = r.Do("SHUTDOWN", "NOSAVE", "NOW") // has no reply
	}
	r.Kill9()
}

// Witness opens a new connection to the server, which is closed when the test ends.
func (r *Redis) Witness() *Witness {
	r.tb.Helper()
	w, err := r.dial(context.Background(), r.Addr())
	if err != nil {
		r.tb.Fatal(err)
	}
	r.tb.Cleanup(func() { _ = w.Close() })
	return w
}

// Do runs one command on a connection of its own; see Witness.Do. It may be called from any goroutine.
func (r *Redis) Do(args ...string) (any, error) {
	w, err := r.dial(context.Background(), r.Addr())
	if err != nil {
		return nil, err
	}
	defer w.Close()
	return w.Do(args...)
}

// Text is like Do, but fails the test on error and returns the reply as text. Numbers are formatted
// in decimal, and null as the empty string.
func (r *Redis) Text(args ...string) string {
	r.tb.Helper()
	v, err := r.Do(args...)
	if err != nil {
		r.tb.Fatalf("%s: %v", strings.Join(args, " "), err)
	}
	return text(v)
}

// Int is like Text, but parses the reply as an integer. It returns 0 for null.
func (r *Redis) Int(args ...string) int {
	r.tb.Helper()
	s := r.Text(args...)
	if s == "" {
		return 0
	}
	n, err := strconv.Atoi(s)
	if err != nil {
		r.tb.Fatalf("%s: %v", strings.Join(args, " "), err)
	}
	return n
}

// UnixSocket returns the path of the unix socket, or "" without RedisOptions.Unix.
func (r *Redis) UnixSocket() string { return r.socket }

// TLSAddr returns the host and port of the TLS listener, or "" without RedisOptions.TLS.
func (r *Redis) TLSAddr() string {
	if r.tlsPort == 0 {
		return ""
	}
	return "127.0.0.1:" + strconv.Itoa(r.tlsPort)
}

// TLSConfig returns a client configuration that trusts the server's certificate, or nil without
// RedisOptions.TLS.
func (r *Redis) TLSConfig() *tls.Config {
	if r.clientTLS == nil {
		return nil
	}
	return r.clientTLS.Clone()
}
