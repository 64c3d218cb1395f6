// Package bench holds the engine's throughput benchmarks. They need no installed server:
//
//	go test -bench . ./bench
//
// BenchmarkSpeedup is the summary: the engine's rate as a multiple of that of one unpipelined
// connection, and of a pool of 20.
//
// In the others, one operation is one command, echoed by a server in the same process
// over loopback TCP. Every reply is checked.
// Sub-benchmarks have key=value names, so benchstat can group by callers, depth (commands
// in flight per caller), size (bytes in each direction) and rtt (added round-trip time).
//
// The comparison with other clients is the module bench/peers.
package bench
