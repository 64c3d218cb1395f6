// Package consumers tests the queue consumers of Redis Streams and beanstalkd under random
// failures, releases, expired reservations and restarts. It has only tests. Package tally defines
// their flags.
package consumers
