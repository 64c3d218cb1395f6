// Package consumers tests the queue consumers of Redis Streams and beanstalkd under random failures,
// releases, overruns and restarts. It has only tests. Package tally has their flags.
package consumers
