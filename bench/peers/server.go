package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/fdengine/fullduplex/internal/latency"
	"github.com/fdengine/fullduplex/internal/scripted"
	"github.com/fdengine/fullduplex/internal/testserver"
)

// runServer is the process of a server: it prints the address and exits when its standard input closes.
func runServer(kind string) error {
	runtime.GOMAXPROCS(1) // the relay should take little CPU from the client
	err := errors.New("the server did not start; is it installed?")
	testing.Init()
	testing.Benchmark(func(b *testing.B) { // for a testing.TB
		fmt.Println(serve(b, kind))
		_, err = io.Copy(io.Discard, os.Stdin)
		b.SkipNow() // once is enough
	})
	return err
}

// roundTrips are the kinds of server that are a redis-server behind a relay.
var roundTrips = map[string]time.Duration{
	"0.5 ms": 500 * time.Microsecond, "2 ms": 2 * time.Millisecond, "40 ms": 40 * time.Millisecond,
}

// serve starts a kind of server and returns its address.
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
	return latency.Relay(tb, testserver.StartRedis(tb, testserver.RedisOptions{}).Addr(), roundTrips[kind])
}

// startServer starts a server in a process of its own. stop ends it.
func startServer(kind string) (addr string, stop func(), err error) {
	cmd := exec.Command(os.Args[0], "server", kind)
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return "", nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return "", nil, err
	}
	if err := cmd.Start(); err != nil {
		return "", nil, err
	}
	stop = func() {
		_ = in.Close()
		_ = cmd.Wait()
	}
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		stop()
		return "", nil, fmt.Errorf("server %s did not start: %w", kind, err)
	}
	return line[:len(line)-1], stop, nil
}
