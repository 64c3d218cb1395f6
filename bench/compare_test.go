package bench

import (
	"fmt"
	"math"
	"testing"
	"time"
)

// BenchmarkSpeedup reports the engine's throughput as a multiple of that of one unpipelined connection,
// and of a pool of them. The machine's speed drifts, so the three take turns: one operation is a slice
// of about 50 ms for each. This summary runs first, because its file's name sorts first.
func BenchmarkSpeedup(b *testing.B) {
	one := load{1, 1, 64, 0}
	for _, l := range []load{{64, 1, 64, 0}, {64, 1, 64, far}, one} {
		b.Run(l.String(), func(b *testing.B) { compare(b, do, l) })
	}
	b.Run(one.String()+"/AllowCallerIO", func(b *testing.B) { compare(b, doAlone, one) })
	for _, l := range []load{{1, 1000, 64, 0}, {1, 1000, 64, far}} {
		b.Run(l.String(), func(b *testing.B) { compare(b, submit, l) })
	}
}

func compare(b *testing.B, m method, l load) {
	engine, plain := slicer(b, m, l), slicer(b, unpipelined, l)
	pool := slicer(b, pooled, l)
	var engineLogs, plainLogs, poolLogs float64
	for b.Loop() {
		engineLogs += math.Log(engine())
		plainLogs += math.Log(plain())
		poolLogs += math.Log(pool())
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(math.Exp(engineLogs/float64(b.N)), "commands/s")
	b.ReportMetric(math.Exp((engineLogs-plainLogs)/float64(b.N)), "x-unpipelined")
	b.ReportMetric(math.Exp((engineLogs-poolLogs)/float64(b.N)), fmt.Sprint("x-pool-of-", poolSize))
}

// slicer returns a function that sends commands for one slice, and returns their rate per second.
func slicer(b *testing.B, m method, l load) func() float64 {
	f := newFixture(b, l)
	send, n := m(b, f), 1
	slice := func() float64 {
		began := time.Now()
		f.drive(b, send, n)
		rate := float64(n) / time.Since(began).Seconds()
		n = 1 + int(rate/20)
		return rate
	}
	for range 5 { // connects, and finds how many commands fill a slice
		slice()
	}
	return slice
}
