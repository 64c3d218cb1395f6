// Package queuepage serves a web page for sets of queues, which [redis.QueueWorker] serves and package
// enqueue fills. The page shows the failing queues with their errors, and all queues and jobs. It pauses and
// limits queues, and submits, reschedules, retries and cancels jobs.
//
// # Mounting
//
// [New] returns the handler. The page and its requests share one path and differ in their queries, so it works
// at any path, and behind a reverse proxy that adds or strips a prefix. The JSON behind it is no public API.
//
// # Access
//
// Nobody gets in unless [Options] say so, with tokens or with a function. A reader sees payloads and errors.
// Cross-site requests are refused. Without HTTPS, a reverse proxy must pass on the Host header for that check.
//
// # Cost
//
// The handler sends no command while nobody watches, and starts no goroutine that outlives a request.
// All viewers of a set share its reads, which are at most 2 s old. The queues that nobody sees are counted
// again at a rate of 200 a second, so every 50 s for 10,000. Further reads are limited to about 2,000 commands
// a second, beyond which viewers wait.
package queuepage
