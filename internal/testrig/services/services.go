// Package services starts Kvrocks, and imitations of managed services and of other servers. An imitation
// is a relay in front of Redis that has the differences which the service's manual or source shows. It
// proves nothing about any others.
package services

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/certificate"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// Service is a running server or imitation. It stops when its test ends.
type Service struct {
	Addr string // for the code under test

	// With TLS, both hold the CA of a certificate for localhost.
	Roots  *x509.CertPool
	CAFile string

	tb     testing.TB
	server string // the address behind the relay
}

// Ask sends a command to the server itself, and returns its reply as testserver.Witness does.
func (s *Service) Ask(words ...string) any {
	s.tb.Helper()
	reply, err := ask(s.tb.Context(), s.server, words...)
	require.NoError(s.tb, err, words)
	return reply
}

func ask(ctx context.Context, addr string, words ...string) (any, error) {
	w, err := testserver.NewWitness(ctx, "tcp", addr, nil)
	if err != nil {
		return nil, err
	}
	defer w.Close()
	return w.Do(words...)
}

// Kvrocks starts the real server: the binary in FULLDUPLEX_KVROCKS, or that on PATH.
func Kvrocks(tb testing.TB) *Service {
	p := testserver.Start(tb, testserver.Spec{
		Binary: cmp.Or(os.Getenv("FULLDUPLEX_KVROCKS"), "kvrocks"), Package: "kvrocks (conda-forge)",
		Args: func(p testserver.Place) []string {
			return []string{"--bind", "127.0.0.1", "--port", strconv.Itoa(p.Port), "--dir", p.Dir, "--workers", "2"}
		},
		Ready: func(ctx context.Context, at testserver.Ask) error {
			_, err := ask(ctx, at.Addr, "PING")
			return err
		},
	})
	return &Service{Addr: p.Addr(), tb: tb, server: p.Addr()}
}

// Dragonfly imitates version 1.40. Its scripts run in a real Lua 5.4.
func Dragonfly(tb testing.TB) *Service {
	return Imitation{lua: []string{"load", "declared"}, Rule: func(r *Request) {
		switch idle := slices.Index(r.Words, "IDLE"); {
		case r.Name == "HELLO" && len(r.Words) == 1:
			r.Words = append(r.Words, "2")
		case r.Name == "XCLAIM" && idle > 0:
			r.Words[idle] = "TIME"
		case r.Name == "CLIENT KILL" && len(r.Words) > 4:
			r.Refusal = "ERR syntax error"
		}
	}}.Start(tb)
}

// Garnet imitates only its scripts: a real Lua 5.4 without load.
func Garnet(tb testing.TB) *Service {
	return Imitation{lua: []string{}, Rule: func(*Request) {}}.Start(tb)
}

// Serverless imitates ElastiCache Serverless. Its manual lacks the text of the refusal.
func Serverless(tb testing.TB) *Service {
	return Imitation{Cluster: true, Rule: func(r *Request) {
		r.Lacks("CLIENT ID", "CLIENT INFO", "CLIENT KILL", "CLIENT UNBLOCK", "CLUSTER MYID", "CONFIG", "ROLE", "WAIT")
		if len(r.Words) > 3999 {
			r.Refusal = "ERR too many arguments"
		}
	}}.Start(tb)
}

// ShardedEndpoint imitates Redis Cloud and Software without the cluster API, and Azure's Enterprise
// policy. It looks like one server, but the keys of a request must share a slot.
func ShardedEndpoint(tb testing.TB) *Service {
	standalone := strings.NewReplacer("$7\r\ncluster", "$10\r\nstandalone", "cluster_enabled:1", "cluster_enabled:0")
	return Imitation{Cluster: true, Rule: func(r *Request) {
		r.Lacks("CLUSTER", "ROLE")
		if r.Name == "HELLO" || r.Name == "INFO" {
			r.edit = standalone
		}
	}}.Start(tb)
}

// AzureCluster imitates the cluster policy of Azure Managed Redis. Its node announces an IP address,
// which the certificate lacks.
func AzureCluster(tb testing.TB) *Service {
	pair, err := certificate.Issue(nil, "localhost")
	require.NoError(tb, err)
	config := &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{pair.Cert.Raw}, PrivateKey: pair.Key}}}
	s := Imitation{Cluster: true, tls: config, Rule: func(r *Request) { r.Lacks("CLUSTER MYID", "READONLY", "ROLE") }}.Start(tb)
	_, port, _ := net.SplitHostPort(s.Addr)
	s.Addr = "localhost:" + port
	s.Roots, s.CAFile = pair.Roots(), filepath.Join(tb.TempDir(), "ca.pem")
	require.NoError(tb, os.WriteFile(s.CAFile, pair.CertPEM, 0o600))
	return s
}

// Envoy imitates its Redis proxy, which refuses a script in a transaction and runs the rest at EXEC.
func Envoy(tb testing.TB) *Service {
	return Imitation{Rule: func(r *Request) {
		r.Lacks("CLIENT", "COMMAND", "CONFIG", "HELLO", "INFO", "ROLE", "SCRIPT", "WAIT", "XGROUP", "XREADGROUP")
		if r.inMulti && strings.HasPrefix(r.Name, "EVAL") {
			r.Refusal = "'" + r.Name + "' command is not supported within transaction"
		}
	}}.Start(tb)
}

// Upstash imitates its limit of 1,000 pending entries for a consumer.
func Upstash(tb testing.TB) *Service {
	const limit = 1000
	return Imitation{Rule: func(r *Request) {
		r.Lacks("CLIENT KILL", "CLIENT UNBLOCK")
		if r.Name != "XREADGROUP" {
			return
		}
		value := func(option string) string { return r.Words[slices.Index(r.Words, option)+1] }
		count, _ := strconv.Atoi(value("COUNT"))
		reply, _ := ask(tb.Context(), r.server, "XPENDING", value("STREAMS"), value("GROUP"), "-", "+", strconv.Itoa(limit), r.Words[3])
		if pending, _ := reply.([]any); len(pending)+count > limit {
			r.Refusal = "ERR XReadGroup is cancelled. Pending Entries List limit per consumer is about to be reached. Limit: 1000"
		}
	}}.Start(tb)
}
