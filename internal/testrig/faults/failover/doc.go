// Package failover runs failover, pause, resharding and scaling scenarios against real Redis
// servers, with 64 synchronous callers and 4,096 asynchronous commands in flight. Afterwards it
// compares every outcome that the client reported with the commands that the servers executed.
// `make cluster` runs the scenarios and prints a line for each. For tests only.
package failover
