package queuepage_test

import (
	"log"
	"net/http"
	"os"

	"github.com/fdengine/fullduplex/queuepage"
	"github.com/fdengine/fullduplex/redis"
)

func ExampleNew() {
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	page, err := queuepage.New(queuepage.Options{
		Sets:      []redis.QueueWorker{{Client: c, Set: "hooks"}},
		Token:     os.Getenv("PAGE_TOKEN"),
		ReadToken: os.Getenv("PAGE_READ_TOKEN"),
	})
	if err != nil {
		log.Fatal(err)
	}
	http.Handle("/queues", page)
	log.Println(http.ListenAndServe("127.0.0.1:8080", nil))
}
