// Package workers checks package enqueue against the real workers, clients and inspection APIs of
// Sidekiq, Celery, asynq, BullMQ and RQ. It has only tests, which `make frameworks` runs, and a
// benchmark, which `make peers-frameworks` runs. Without the flag -installed they are skipped.
//
// Each test has a subtest for each installed version, such as TestDueJob/rq-2.4.1, with a server of
// its own.
//
// # Programs
//
// testdata has one program for each framework. It reads its [settings] as JSON from the variable
// SETTINGS, and exits at the end of its standard input.
//
// With the argument "work" it is a worker. Each of its tasks first appends a [view] of the job to
// the file "ran". Then "record" succeeds, "fail" fails, and "hold" waits until the file "hold" is
// removed or the job times out.
//
// With the argument "client" it reads one [request] per line, performs it with the framework's own
// API, and prints the result as one line of JSON. It exits if a request fails.
package workers
