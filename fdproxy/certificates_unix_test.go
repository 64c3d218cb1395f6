//go:build unix

package main

import (
	"crypto/tls"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/certificate"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestGoodCertificateOutlastsBadOnes(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	dir, log := t.TempDir(), new(recordedLog)
	install := func(from, to time.Duration, chain string) *certificate.Pair {
		pair, err := certificate.IssueBetween(nil, time.Now().Add(from), time.Now().Add(to), "localhost")
		require.NoError(t, err)
		replacements["rename"](t, dir, "pair", string(pair.CertPEM)+chain+string(pair.KeyPEM))
		return pair
	}
	good, file := install(-time.Hour, time.Hour, ""), filepath.Join(dir, "pair")
	socket, _ := startLogging(t, log, s.Addr(), "--tls-cert", file, "--tls-key", file)
	requireServed := func(pair *certificate.Pair, logged string) {
		log.await(t, logged)
		conn, err := tls.Dial("unix", socket, &tls.Config{RootCAs: pair.Roots(), ServerName: "localhost"})
		require.NoError(t, err)
		_ = conn.Close()
	}
	install(-time.Hour, -time.Minute, "")
	requireServed(good, "expired")
	install(-time.Hour, time.Hour, string(good.CertPEM[:200])+"\n")
	requireServed(good, "incomplete")
	install(time.Hour, 2*time.Hour, "")
	requireServed(good, "not yet valid")
	requireServed(install(3*time.Second, time.Hour, ""), "msg=reloaded")
	require.LessOrEqual(t, log.count("not yet valid"), 2)
}

func TestTLSFilesOfTheURLAreFollowed(t *testing.T) {
	testserver.NeedVersion(t, 7, 0) // only then can CONFIG SET change a certificate and its key together
	t.Parallel()
	s, log := testserver.StartRedis(t, testserver.RedisOptions{TLS: true}), new(recordedLog)
	demand := func(certFile, keyFile string) {
		s.Text("CONFIG", "SET", "tls-cert-file", certFile, "tls-key-file", keyFile, "tls-ca-cert-file", certFile, "tls-auth-clients", "yes")
		s.Text("CLIENT", "KILL", "TYPE", "normal")
	}
	own := testserver.NewCertificate(t)
	demand(own.CertFile, own.KeyFile)
	to := fmt.Sprintf("rediss://%s?tls-ca=%s&db=0&tls-cert=%[2]s&tls-key=%s", s.TLSAddr(), own.CertFile, own.KeyFile)
	socket, _ := startLogging(t, log, s.Addr(), "--to", to, "--max-outage", "1s")
	await := func(want string) {
		require.Eventually(t, func() bool {
			conn, r := connect(t, socket)
			defer conn.Close()
			fmt.Fprint(conn, "EXISTS k\r\n")
			reply, _ := r.ReadString('\n')
			return strings.Contains(reply, want)
		}, time.Minute, 50*time.Millisecond, want)
	}
	await(":0\r")

	renewed := testserver.NewCertificate(t)
	demand(renewed.CertFile, renewed.KeyFile)
	await("unknown authority")
	writeFile(t, own.CertFile, contentsOf(t, renewed.CertFile))
	writeFile(t, own.KeyFile, contentsOf(t, renewed.KeyFile))
	await(":0\r")

	elsewhere, err := certificate.Issue(nil, "127.0.0.2")
	require.NoError(t, err)
	writeFile(t, own.CertFile, string(elsewhere.CertPEM))
	writeFile(t, own.KeyFile, string(elsewhere.KeyPEM))
	demand(own.CertFile, own.KeyFile)
	await("not 127.0.0.1")
}

func TestBadTLSParametersAreRefused(t *testing.T) {
	for to, want := range map[string]string{
		"redis://h?tls-ca=a": "use rediss://", "rediss://h?tls-cert=a": "need each other", "rediss://h?tls-ca=": "no value",
		"rediss://h?tls-ca=a&tls-ca=b": "twice", "rediss://h?tls-ca=a&skip_verify=true": "want one of them",
	} {
		_, err := parseFlags([]string{"--to", to}, io.Discard)
		require.ErrorContains(t, err, want)
	}
}

func TestExpiryIsLoggedAndExported(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{TLS: true})
	dir, page := t.TempDir(), socketPath(t)
	install := func(name string, life time.Duration) float64 {
		pair, err := certificate.IssueBetween(nil, time.Now().Add(-time.Hour), time.Now().Add(life), "localhost")
		require.NoError(t, err)
		replacements["rename"](t, dir, name, string(pair.CertPEM)+string(pair.KeyPEM))
		return float64(pair.Cert.NotAfter.Unix())
	}
	const clients, server = `certificate_expiry_timestamp_seconds{side="clients"}`, `certificate_expiry_timestamp_seconds{side="server"}`
	want := map[string]float64{clients: install("front", -time.Minute), server: install("back", 2*time.Second), "server_up": 1}
	log := new(recordedLog)
	to := fmt.Sprintf("rediss://%s?skip_verify=true&tls-cert=%s/back&tls-key=%[2]s/back", s.TLSAddr(), dir)
	startLogging(t, log, s.Addr(), "--to", to, "--status", page, "--tls-cert", dir+"/front", "--tls-key", dir+"/front")
	require.Equal(t, 1, log.count(`--tls-key" why="the certificate expired`))
	log.await(t, `of --to" why="the certificate expired`)
	awaitMetrics(t, page, want)

	want[clients] = install("front", time.Hour)
	log.await(t, "valid again")
	awaitMetrics(t, page, want)
	require.Equal(t, 2, log.count("expired"))
}

func TestUnfinishedPEMFilesAreNamedAtStart(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{TLS: true})
	pair, err := certificate.Issue(nil)
	require.NoError(t, err)
	dir, log := t.TempDir(), new(recordedLog)
	whole := string(pair.CertPEM) + string(pair.KeyPEM)
	cut := []string{"front", "key", "ca"}
	for _, name := range cut {
		writeFile(t, filepath.Join(dir, name), whole+whole[:99])
	}
	writeFile(t, dir+"/whole", whole)
	writeFile(t, dir+"/password", "-----BEGIN")
	to := fmt.Sprintf("rediss://%s?tls-ca=%s/ca&tls-cert=%[2]s/whole&tls-key=%[2]s/key", s.TLSAddr(), dir)
	startLogging(t, log, s.Addr(), "--to", to, "--tls-cert", dir+"/front", "--tls-key", dir+"/front", "--password-file", dir+"/password")
	require.Equal(t, len(cut), log.count("PEM block"))
	for _, name := range cut {
		require.Equal(t, 1, log.count(filepath.Join(dir, name)), name)
	}
}
