// Package producer checks redis.ListProducer and redis.StreamProducer under random faults. It has
// only tests; `make producer` runs them in full.
//
// One server, a Sentinel deployment and a cluster take turns. The first uses appendfsync always,
// and in the others all replicas confirm each job. A fault ends before the next begins, so the
// producer's promise covers every fault. Lists in both forms and streams are each fed by blocking
// and by asynchronous calls, and 40 more lists have one caller each. A control queue gets plain
// RPUSH commands at the same time, and must show errors or losses.
//
// Each queue is then read from the surviving primary and compared with the result of every call.
//
// TestFailovers also covers the settings that promise less: it prints what each kind of failover
// does to producers that wait for no, some or all replicas.
package producer
