package fdprometheus_test

import (
	"log"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fdengine/fullduplex/beanstalkd"
	fdprometheus "github.com/fdengine/fullduplex/contrib/prometheus"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

func ExampleNewCollector() {
	took := fdprometheus.NewDurations() // optional; adds some overhead to each command
	c, err := redis.New(redis.Options{Addr: "localhost:6379", Engine: fdengine.Options{Observer: took}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	stats := func() map[string]any { return map[string]any{"cache": c.Stats()} }
	prometheus.MustRegister(fdprometheus.NewCollector(stats), took)
}

// This function checks that the snippet in the doc comment of Collector compiles.
var _ = func(registry *prometheus.Registry, c *redis.Client, jobs *beanstalkd.Client) {
	stats := func() map[string]any { return map[string]any{"cache": c.Stats(), "jobs": jobs.Usage()} }
	registry.MustRegister(fdprometheus.NewCollector(stats))
}
