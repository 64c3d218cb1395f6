package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// runServer is the main function of a server process. It prints the server's address as JSON and
// returns when standard input closes.
func runServer(kind string) error {
	runtime.GOMAXPROCS(1) // the relay should take little CPU from the client
	err := errors.New("the server did not start; is it installed?")
	testing.Init()
	testing.Benchmark(func(b *testing.B) { // used only to obtain a testing.TB
		if err = json.NewEncoder(os.Stdout).Encode(serve(b, kind)); err == nil {
			_, err = io.Copy(io.Discard, os.Stdin)
		}
		b.SkipNow() // stops Benchmark from running the function again
	})
	return err
}

// roundTrips maps each kind of server that runs behind a delaying relay to its round-trip time.
var roundTrips = map[string]time.Duration{
	"0.5 ms": 500 * time.Microsecond, "2 ms": 2 * time.Millisecond,
	"20 ms": 20 * time.Millisecond, "40 ms": 40 * time.Millisecond,
}

// serve starts a server of the given kind and returns its address.
func serve(tb testing.TB, kind string) string {
	switch kind {
	case "silent":
		s := &scripted.Null{Reply: "+OK\r\n"}
		s.Swallow.Store(million)
		l, err := s.Listen()
		if err != nil {
			tb.Fatal(err)
		}
		return l.Addr().String()
	case "cluster":
		return strings.Join(testserver.StartCluster(tb).Addrs(), ",")
	case "beanstalkd":
		return testserver.StartBeanstalkd(tb).Addr()
	case "replicated":
		primary, _ := testserver.StartReplicated(tb)
		return primary.Addr()
	case "tls":
		return testserver.StartRedis(tb, testserver.RedisOptions{TLS: true}).TLSAddr()
	}
	return relay.WithLatency(tb, testserver.StartRedis(tb, testserver.RedisOptions{}).Addr(), roundTrips[kind])
}

// serverTime returns the user and system time of the Redis at addr so far.
func serverTime(addr string) (total time.Duration, err error) {
	info, _, err := askNodes([]string{addr}, "INFO", "cpu")
	if err != nil {
		return 0, err
	}
	for line := range strings.FieldsSeq(fmt.Sprint(info)) {
		if name, seconds, _ := strings.Cut(line, ":"); name == "used_cpu_user" || name == "used_cpu_sys" {
			d, err := time.ParseDuration(seconds + "s")
			if err != nil {
				return 0, err
			}
			total += d
		}
	}
	return total, nil
}

// startServer starts a server in a process of its own.
func startServer(kind string) (p *process, addr string, err error) {
	if p, err = startProcess(os.Args[0], "server", kind); err == nil {
		addr, err = receive[string](p)
	}
	if err != nil {
		return nil, "", fmt.Errorf("server %s: %w", kind, err)
	}
	return p, addr, nil
}
