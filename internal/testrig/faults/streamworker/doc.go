// Package streamworker runs redis.StreamWorker in processes that are killed and stopped, while
// their connections are cut, a server is full, and a cluster fails over and is resharded. Jobs are
// canceled at random. The handlers append to a ledger file, which is compared with what the servers
// hold, and with Status.
package streamworker
