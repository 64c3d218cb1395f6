// Package streamworker runs redis.StreamWorker in processes that are killed and stopped, while
// their connections are cut and a cluster fails over. The handlers append to a ledger file, which
// is compared with what the servers hold. It has only tests.
package streamworker
