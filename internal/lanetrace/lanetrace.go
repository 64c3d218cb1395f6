// Package lanetrace lets jobsub follow the lane of a Redis producer, so that a later process can
// check the acknowledged jobs against the server. It keeps lanes out of the exported API.
//
// A lane's key starts with "NUMBER PREVIOUS": the number of the last batch that ran, and the number
// that it replaced. A batch's number is the count of the jobs sent up to and including it.
package lanetrace

import "context"

// Batch describes a batch whose leading jobs are acknowledged.
type Batch struct {
	Key    string // the lane's key
	Number int64
	Jobs   int
	Added  int // number of acknowledged jobs; at least 1
}

// Tracer receives the events of a producer with one lane.
type Tracer interface {
	// Acknowledged is called before the callbacks of the batch's jobs.
	Acknowledged(Batch)
	// Lost reports that up to that many of the last acknowledged jobs are missing. The batch that
	// proved it waits for Lost to return.
	Lost(jobs int)
	// KeepLane reports whether Shutdown must leave the lane's key on the server.
	KeepLane() bool
}

// Context attaches its Tracer to the producer whose Check receives it, before the first job.
type Context struct {
	context.Context
	Tracer Tracer
}
