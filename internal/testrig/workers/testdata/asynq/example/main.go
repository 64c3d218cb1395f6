// Example is the asynq worker of docs/queues/FRAMEWORKS.md.
package main

import (
	"context"
	"log"

	"github.com/hibiken/asynq"
)

func main() {
	tasks := asynq.NewServeMux()
	tasks.HandleFunc("deliver", func(_ context.Context, t *asynq.Task) error {
		log.Printf("delivering %s", t.Payload())
		return nil
	})
	server := asynq.NewServer(asynq.RedisClientOpt{Addr: "127.0.0.1:6379"}, asynq.Config{Queues: map[string]int{"mail": 1}})
	log.Println(server.Run(tasks))
}
