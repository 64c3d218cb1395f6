//go:build unix

package dropin_test

import (
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/vconn"
)

// spin keeps the CPU busy for n iterations.
func spin(n int) {
	x := uint64(1)
	for range n {
		x = x*6364136223846793005 + 1442695040888963407
	}
	runtime.KeepAlive(x) // keeps the compiler from removing the computation
}

// BenchmarkCallersThatWork compares go-redis on its own connection pool with go-redis on package
// vconn, whose virtual connections share one socket. It uses 64 goroutines that compute for 20 us
// between calls. The two setups alternate every 100 ms, so that other load on the machine affects
// both equally. The ratio metric is the number of calls with vconn divided by the number without.
func BenchmarkCallersThatWork(b *testing.B) {
	s := testserver.StartRedis(b, testserver.RedisOptions{})
	var d vconn.Dialer
	defer d.Close()
	own := goredis.NewClient(&goredis.Options{Addr: s.Addr(), PoolSize: 64})
	shared := goredis.NewClient(&goredis.Options{Addr: s.Addr(), PoolSize: 64, Dialer: d.DialContext})
	defer own.Close()
	defer shared.Close()
	const rounds = 100000
	fastest := time.Hour // the fastest run is the one least affected by other load
	for range 50 {
		begin := time.Now()
		spin(rounds)
		fastest = min(fastest, time.Since(begin))
	}
	work := int(rounds * 20 * time.Microsecond / fastest)
	turn := func(rdb *goredis.Client) (calls int) {
		var all sync.WaitGroup
		counts := make([]int, 64)
		end := time.Now().Add(100 * time.Millisecond)
		for g := range counts {
			all.Go(func() {
				for ; time.Now().Before(end); counts[g]++ {
					if err := rdb.Set(b.Context(), "k", g, 0).Err(); err != nil {
						b.Error(err)
						return
					}
					spin(work)
				}
			})
		}
		all.Wait()
		for _, n := range counts {
			calls += n
		}
		return calls
	}
	cpu := func() time.Duration { // total CPU time of this process and the server
		var u syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
			b.Fatal(err)
		}
		all := time.Duration(u.Utime.Nano() + u.Stime.Nano())
		for line := range strings.Lines(s.Text("INFO", "cpu")) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
			if seconds, err := strconv.ParseFloat(value, 64); err == nil && (name == "used_cpu_sys" || name == "used_cpu_user") {
				all += time.Duration(seconds * float64(time.Second))
			}
		}
		return all
	}
	turn(own)
	turn(shared)
	var a, c int
	var ua, uc time.Duration
	for b.Loop() {
		t0 := cpu()
		a += turn(own)
		t1 := cpu()
		c += turn(shared)
		ua, uc = ua+t1-t0, uc+cpu()-t1
	}
	b.ReportMetric(float64(ua.Nanoseconds())/1000/float64(a), "own-cpu-us")
	b.ReportMetric(float64(uc.Nanoseconds())/1000/float64(c), "shared-cpu-us")
	b.ReportMetric(float64(a)/float64(b.N)*10, "own/s")
	b.ReportMetric(float64(c)/float64(b.N)*10, "shared/s")
	b.ReportMetric(float64(c)/float64(a), "ratio")
}
