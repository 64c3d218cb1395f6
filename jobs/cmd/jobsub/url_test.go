package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/certificate"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestUnixSocketTarget(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{Unix: true, Password: "s3cret"})
	for query, key := range map[string]string{"list=l": "l", "celery=mail&task=deliver": "mail"} {
		args := []string{"submit", "--to", "unix://:s3cret@" + s.UnixSocket() + "?" + query, "--json", "--verify",
			"--resume", filepath.Join(t.TempDir(), "state"), file(t, jsonLines(3))}
		for range 2 {
			code, out, errs := jobsub("", args...)
			require.Zero(t, code, errs)
			require.Contains(t, out, "unix://"+s.UnixSocket()+"?db=0")
			require.NotContains(t, out+errs, "s3cret")
			require.Equal(t, 3, s.Int("LLEN", key))
		}
	}
}

// A state continues under the other name of a scheme, and with TLS files in another place.
func TestTLSFilesAndValkeyScheme(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{TLS: true})
	cert := testserver.NewCertificate(t)
	s.Text("CONFIG", "SET", "tls-cert-file", cert.CertFile, "tls-key-file", cert.KeyFile, "tls-ca-cert-file", cert.CertFile, "tls-auth-clients", "yes")
	in, state := file(t, jsonLines(3)), filepath.Join(t.TempDir(), "state")
	submitTo := func(scheme, files string) (int, string, string) {
		return jobsub("", "submit", "--to", scheme+"://"+s.TLSAddr()+"?list=l"+files, "--resume", state, "--max-outage", testserver.ShortTimeout.String(), in)
	}
	ca, pair := "&tls-ca="+cert.CertFile, "&tls-cert="+cert.CertFile+"&tls-key="+cert.KeyFile
	for _, incomplete := range []string{ca, pair} {
		code, _, errs := submitTo("rediss", incomplete)
		require.Equal(t, exitFailed, code, errs)
		require.Zero(t, s.Int("LLEN", "l"))
	}
	code, _, errs := jobsub("", "submit", "--to", "rediss://"+s.TLSAddr()+"?list=l"+ca+pair, "--resume", state, in)
	require.Zero(t, code, errs)
	code, out, errs := jobsub("", "submit", "--to", "valkeys://"+s.TLSAddr()+"?list=l&skip_verify=true"+pair, "--resume", state, in)
	require.Zero(t, code, errs)
	require.Contains(t, out, "earlier=3")
	require.Equal(t, 3, s.Int("LLEN", "l"))
}

func TestRefusedURLsNameTheRemedyAndNoPassword(t *testing.T) {
	t.Parallel()
	for to, want := range map[string]string{
		"sentinel://:s3cret@127.0.0.1:1/0;sentinel://:s3cret@127.0.0.1:2/0": "master_name=NAME",
		"redis+socket://:s3cret@/run/redis.sock?virtual_host=1":             "write unix://",
		"unix://s3cret@/run/redis.sock?virtual_host=1":                      "(unix:///run/redis.sock): virtual_host is Celery's parameter: write db=N",
		"rediss://:s3cret@127.0.0.1:1?celery=q&task=t&ssl_ca_certs=ca":      "write tls-ca=FILE",
		"rediss://127.0.0.1:1?ssl_certfile=c":                               "write tls-cert=FILE",
		"rediss://127.0.0.1:1?ssl_keyfile=k&ssl_password=x&s3cret":          "write tls-key=FILE",
		"rediss://:s3cret@127.0.0.1:1?ssl_cert_reqs=CERT_NONE":              "skip_verify=true",
		"rediss://127.0.0.1:1?master_name=m&password=a&ssl_s3cret":          "tls-ca, tls-cert, tls-key",
		"valkey://:s3cret@127.0.0.1:1?tls-ca=ca":                            "use rediss://",
		"rediss://:s3cret@127.0.0.1:1?tls-cert=c":                           "need each other",
		"rediss://127.0.0.1:1?tls-ca=ca&skip_verify=true":                   "want one of them",
		"rediss://127.0.0.1:1?tls-ca=missing":                               "tls-ca: open missing",
		"valkey://:s3cret@127.0.0.1:1,127.0.0.1:2":                          "several servers in one target",
		"valkey://127.0.0.1:1?pool_size=3":                                  "unknown parameter pool_size",
		"unix://:s3cret@redis.sock":                                         "absolute path",
		"unix://u:1?s3cret&x@/run/redis.sock":                               "not shown",
		"valkey://s3cret:1#x@127.0.0.1:1":                                   "%23",
	} {
		code, out, errs := jobsub("", "submit", "--dry-run", "--json", "--to", to)
		require.Equal(t, exitFailed, code, to)
		require.Contains(t, errs, want, to)
		require.NotContains(t, out+errs, "s3cret", to)
	}
}

func TestUnfinishedPEMFilesAreNamedAtStart(t *testing.T) {
	t.Parallel()
	pair, err := certificate.Issue(nil)
	require.NoError(t, err)
	whole := string(pair.CertPEM) + string(pair.KeyPEM)
	cut := file(t, whole+whole[:99])
	for _, to := range []string{"jobds://127.0.0.1:1,127.0.0.1:2?tls-ca=", "rediss://127.0.0.1:1?tls-ca=", "rediss://127.0.0.1:1?tls-cert=" + cut + "&tls-key="} {
		code, _, errs := jobsub(jsonLines(1), "submit", "--dry-run", "--to", to+cut)
		require.Zero(t, code, errs)
		require.Equal(t, 1, strings.Count(errs, "warning: "+cut+": a PEM block"), errs)
	}
}
