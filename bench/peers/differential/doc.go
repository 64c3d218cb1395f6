// Package differential holds tests that send the same random commands to two identical real
// servers. One server receives them through this library, pipelined from several concurrent
// callers. The other receives them through go-redis, one at a time. All replies and the final data
// must match.
//
// The tests omit or normalize only the commands and reply parts that depend on randomness or the
// clock. They treat both clients as black boxes. The package contains only tests. Flags set the
// number of commands and the seed:
//
//	go test ./differential -timeout 10m -args -differential.commands=100000 -differential.seed=7
package differential
