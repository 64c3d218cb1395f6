// Package soak runs many callers against a real redis-server and a real beanstalkd. Proxies inject
// network faults, and the servers are killed, paused and restarted. Afterwards the tests compare
// every outcome that a caller received with the data on the servers.
//
// A run consists of rounds. The options, faults and cancellations of a round are determined by
// -faults.seed and the round number, but which command a fault hits depends on timing. The tests
// rely only on the documented guarantees, not on the library's internals. For tests only.
package soak
