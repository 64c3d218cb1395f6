// Package lasting tests each way of calling Redis, and the beanstalkd consumer, under faults that do
// not end by themselves. It has only tests. Those of jobd's worker are in package jobs.
package lasting
