//go:build unix

package compat_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/ports"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// addAccepted runs the command line once with each value substituted, and records the values for
// which it succeeds.
func (f *facts) addAccepted(t *testing.T, dir, line, label string, values ...string) {
	for _, value := range values {
		if out, err := run(t, dir, fmt.Sprintf(line, value)); err != nil {
			t.Logf("%s %s: %v\n%s", label, value, err, out)
			continue
		}
		f.add("%s %s", label, value)
	}
}

func TestReleasedSubmitFlagValuesAreAccepted(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, "in", `{"payload":1}`+"\n")
	write(t, dir, "secret", "0123456789abcdef")
	certificate := testserver.NewCertificate(t)
	write(t, dir, "ca", read(t, "", certificate.CertFile))
	write(t, dir, "key", read(t, "", certificate.KeyFile))
	var f facts
	f.addAccepted(t, dir, "jobsub submit --dry-run --to embedded: in %s", "jobsub submit",
		"--format auto", "--format ndjson", "--format lines", "--format json",
		"--ids auto", "--ids always", "--ids never",
		"--maybe list", "--maybe resend",
		"--rate 0", "--rate 0.5", "--rate 1e9", "--window 1", "--window 1048576",
		"--retries 0", "--retries 1000", "--max-line 268435456", "--max-outage 1ms", "--drain 0s")
	write(t, dir, "table", "id\tpayload\nx\ty\n")
	f.addAccepted(t, dir, "jobsub submit --dry-run --to embedded: table %s", "jobsub submit",
		"--format tsv", "--format csv", "--format csv --delimiter tab --header-line 1",
		`--format tsv --columns a,b --payload ["${a:text}","${b:text?}"]`, "--format tsv --due-column payload --skip-corrupt",
		`--format tsv --payload ["${id}$$","${id:json?}","${id:int?}","${id:number?}","${id:bool?}"] --skip-corrupt`)
	f.addAccepted(t, dir, "jobsub submit --dry-run --to redis://127.0.0.1:1 in %s", "jobsub submit",
		"--idempotent --max-outage 2m", "--replicas 0", "--replicas 1000", "--from-line 2 --resume state")
	f.addAccepted(t, dir, "jobsub submit --dry-run in --to %s", "jobsub submit --to",
		"embedded:",
		"jobd://127.0.0.1", "jobd://127.0.0.1:1,127.0.0.1:2?secret-file=secret", "jobds://127.0.0.1:1?tls-ca=ca",
		"redis://127.0.0.1", "rediss://user:password@127.0.0.1:1/2?stream=s&skip_verify=true",
		"redis://127.0.0.1:1?list=l&body=job", "redis://127.0.0.1:1?list=l&body=payload",
		"redis://127.0.0.1:1?sidekiq=q&task=t&activejob=true&tries=3",
		"redis://127.0.0.1:1?celery=q&task=t&priority=5&priority_sep=:&job_timeout=15m",
		`redis://127.0.0.1:1?bullmq=q&task=t&priority=5&bullmq_version=6&job_options={"attempts":3}`,
		"redis://127.0.0.1:1?rq=q&task=t&prefix=app",
		"redis://127.0.0.1:1?set=s", "redis://127.0.0.1:1?set=s&queue=q&task=t",
		"redis://127.0.0.1:1?protocol=2&db=1&client_name=c", "redis://127.0.0.1:1?protocol=3",
		"redis://127.0.0.1:1?dial_timeout=1s&read_timeout=1s&write_timeout=1s&conn_max_lifetime=1h",
		"redis://127.0.0.1:1?min_retry_backoff=1ms&max_retry_backoff=1s",
		"redis://127.0.0.1:1?addr=127.0.0.1:2&master_name=m&sentinel_username=u&sentinel_password=p",
		"redis://user:@127.0.0.1:1?password-file=secret",
		"valkey://127.0.0.1", "valkeys://127.0.0.1:1?tls-ca=ca&tls-cert=ca&tls-key=key", "unix:///run/redis.sock?db=1&list=l",
		"beanstalk://127.0.0.1/t", "beanstalkd://127.0.0.1:1/t?body=job&priority=1&delay=90s&ttr=60s")
	f.check(t, "submit-values.txt")
}

func TestReleasedListAndFleetFlagValuesAreAccepted(t *testing.T) {
	dir := fleetHome(t)
	node := startJobd(t, t.TempDir())
	var f facts
	f.addAccepted(t, dir, "jobsub list --to jobd://"+node.Addr()+" --state %s", "jobsub list --state",
		"waiting", "running", "done", "failed", "canceled")
	f.addAccepted(t, dir, "fleet --config fleet.toml lb pool --failover %s -- x", "fleet lb --failover",
		"off", "safe-only", "always")
	// fdproxy has no dry run, but it checks --listen only after it has accepted --to.
	certificate := testserver.NewCertificate(t)
	write(t, dir, "ca", read(t, "", certificate.CertFile))
	write(t, dir, "key", read(t, "", certificate.KeyFile))
	const withFiles = "fdproxy --to rediss://127.0.0.1:1?tls-ca=ca&tls-cert=ca&tls-key=key"
	if out, err := run(t, dir, withFiles+" --require-auth --listen "+node.Addr()); strings.Contains(fmt.Sprint(out, err), "--listen:") {
		f.add("%s", withFiles)
	}
	f.check(t, "values.txt")
}

func TestFdproxyListensOnAUnixSocket(t *testing.T) {
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	proxy := listening(t, "fdproxy --to redis://"+server.Addr()+" --listen ./socket --status")
	t.Chdir(proxy.Dir()) // the absolute path may be too long for a socket
	conn, err := testserver.NewWitness(t.Context(), "unix", "socket", nil)
	require.NoError(t, err)
	defer conn.Close()
	ask(t, conn, "SET k v")
	require.Equal(t, "v", server.Text("GET", "k"))
}

// listening starts a command line with a free address appended, and waits until that address
// accepts connections.
func listening(t *testing.T, line string) *testserver.Process {
	args := strings.Fields(line)
	return testserver.Start(t, testserver.Spec{
		Binary: binary(t, args[0]),
		Args:   func(p testserver.Place) []string { return append(args[1:], ports.Addr(p.Port)) },
		Ready: func(ctx context.Context, at testserver.Ask) error {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", at.Addr)
			if err != nil {
				return err
			}
			return conn.Close()
		},
	})
}
