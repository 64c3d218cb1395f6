package main

import (
	"errors"
	"net"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// clusterClient is a Redis Cluster client under test. It uses default options, except for any
// setting that its name mentions.
type clusterClient struct {
	name string
	open func(addrs []string) (store, error)
}

var clusterClients = []clusterClient{
	{ours, openCluster},
	{"rueidis", openRueidisCluster(0)},
	{"rueidis 20us", openRueidisCluster(delay)},
	{"go-redis pool", func(addrs []string) (store, error) {
		r := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: addrs})
		return goRedisStore(r, r.Close), nil
	}},
	{"go-redis auto", openAutoPipelineCluster(false)},
	{"go-redis duplex", openAutoPipelineCluster(true)},
}

func openCluster(addrs []string) (store, error) {
	c, err := redis.NewCluster(redis.Options{Addrs: addrs})
	return fullduplexStore(c), err
}

func openRueidisCluster(delay time.Duration) func([]string) (store, error) {
	return func(addrs []string) (store, error) {
		c, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: addrs, MaxFlushDelay: delay})
		return rueidisStore(c), err
	}
}

func openAutoPipelineCluster(duplex bool) func([]string) (store, error) {
	return func(addrs []string) (store, error) {
		r := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: addrs})
		o := goredis.DefaultBlockingAutoPipelineOptions()
		o.FullDuplex = duplex
		p, err := r.AutoPipelineWithOptions(o)
		return goRedisStore(p, func() error { return errors.Join(p.Close(), r.Close()) }), err
	}
}

func clusterContenders() (contenders []contender) {
	for _, c := range clusterClients {
		open := func(addr string, _ load) (store, error) { return c.open(strings.Split(addr, ",")) }
		contenders = append(contenders, contender{name: c.name, open: storeClient(open)})
	}
	return contenders
}

// provesNotRun reports whether err proves that the command did not run: a server refused it, or
// there was no connection to send it on.
func provesNotRun(err error) bool {
	var refusal goredis.Error
	var dial *net.OpError
	_, refused := rueidis.IsRedisErr(err)
	return refused || fdengine.FateOf(err) != fdengine.MaybeExecuted || errors.As(err, &refusal) ||
		errors.Is(err, goredis.ErrClusterTopologyUnhealthy) || errors.As(err, &dial) && dial.Op == "dial"
}
