// This program is asynq's worker and client. ../../doc.go describes the interface.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hibiken/asynq"
)

// bulkCallers is the number of goroutines that enqueue in bulk. asynq has no call for a batch.
const bulkCallers = 64

var settings struct {
	Addr, Queue string
	Cluster     bool
	Concurrency int
}

type request struct {
	Op, State, Task, ID    string
	Payload                []byte
	Due                    int64
	Tries, Timeout, Passes int
}

type view struct {
	ID      string `json:"id"`
	Task    string `json:"task"`
	Payload []byte `json:"payload"`
	Error   string `json:"error"`
	At      int64  `json:"at"`

	Headers map[string]string `json:"headers"`
}

// headersOf returns nil for a version of asynq before 0.26, whose tasks have no headers.
func headersOf(task any) map[string]string {
	if t, ok := task.(interface{ Headers() map[string]string }); ok {
		return t.Headers()
	}
	return nil
}

func main() {
	check(json.Unmarshal([]byte(os.Getenv("SETTINGS")), &settings))
	var server asynq.RedisConnOpt = asynq.RedisClientOpt{Addr: settings.Addr, PoolSize: bulkCallers}
	if settings.Cluster {
		server = asynq.RedisClusterClientOpt{Addrs: []string{settings.Addr}}
	}
	if os.Args[1] == "work" {
		startWorker(server)
	}
	for requests, replies := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout); ; {
		var r request
		err := requests.Decode(&r)
		if err == io.EOF {
			return
		}
		check(err)
		check(replies.Encode(answer(server, r)))
	}
}

func startWorker(server asynq.RedisConnOpt) {
	ran := must(os.OpenFile("ran", os.O_APPEND|os.O_WRONLY, 0))
	record := func(ctx context.Context, task *asynq.Task) error {
		id, _ := asynq.GetTaskID(ctx)
		return json.NewEncoder(ran).Encode(view{ID: id, Payload: task.Payload(), Headers: headersOf(task), At: time.Now().UnixMilli()})
	}
	tasks := asynq.NewServeMux()
	tasks.HandleFunc("record", record)
	tasks.HandleFunc("fail", func(ctx context.Context, task *asynq.Task) error {
		check(record(ctx, task))
		return errors.New("failed on purpose")
	})
	tasks.HandleFunc("hold", func(ctx context.Context, task *asynq.Task) error {
		check(record(ctx, task))
		<-ctx.Done()
		return ctx.Err()
	})
	check(asynq.NewServer(server, asynq.Config{
		Concurrency:    settings.Concurrency,
		Queues:         map[string]int{settings.Queue: 1},
		RetryDelayFunc: func(int, error, *asynq.Task) time.Duration { return time.Hour },
	}).Start(tasks))
}

// answer uses a new client for each request, because a client registers its queue only once.
func answer(server asynq.RedisConnOpt, r request) any {
	client := asynq.NewClient(server)
	inspector := asynq.NewInspector(server)
	queue := settings.Queue
	defer client.Close()
	defer inspector.Close()
	switch r.Op {
	case "add":
		return add(client, r)
	case "bulk":
		return bulk(client, r.Passes)
	case "list":
		return list(inspector, r.State)
	case "count":
		q := must(inspector.GetQueueInfo(queue))
		return map[string]int{"waiting": q.Pending, "scheduled": q.Scheduled, "retry": q.Retry, "failed": q.Archived}[r.State]
	case "queues":
		return must(inspector.Queues())
	case "retry":
		check(inspector.RunTask(queue, r.ID))
	case "skip_backoff":
		must(inspector.RunAllRetryTasks(queue))
	case "delete":
		check(inspector.DeleteTask(queue, r.ID))
	case "pause":
		check(inspector.PauseQueue(queue))
	case "resume":
		check(inspector.UnpauseQueue(queue))
	default:
		log.Fatalf("unknown request %q", r.Op)
	}
	return nil
}

func add(client *asynq.Client, r request) string {
	options := []asynq.Option{asynq.Queue(settings.Queue)}
	if r.ID != "" {
		options = append(options, asynq.TaskID(r.ID))
	}
	if r.Due != 0 {
		options = append(options, asynq.ProcessAt(time.UnixMilli(r.Due)))
	}
	if r.Tries != 0 {
		options = append(options, asynq.MaxRetry(r.Tries-1))
	}
	if r.Timeout != 0 {
		options = append(options, asynq.Timeout(time.Duration(r.Timeout)*time.Second))
	}
	return must(client.Enqueue(asynq.NewTask(r.Task, r.Payload), options...)).ID
}

func bulk(client *asynq.Client, passes int) int64 {
	lines := bytes.Split(bytes.TrimSpace(must(os.ReadFile("jobs"))), []byte("\n"))
	var taken, failed atomic.Int64
	var callers sync.WaitGroup
	for range bulkCallers {
		callers.Go(func() {
			for n := int(taken.Add(1)); n <= passes*len(lines); n = int(taken.Add(1)) {
				task := asynq.NewTask("record", lines[n%len(lines)])
				if _, err := client.Enqueue(task, asynq.Queue(settings.Queue)); err != nil {
					failed.Add(1)
				}
			}
		})
	}
	callers.Wait()
	return failed.Load()
}

func list(inspector *asynq.Inspector, state string) (views []view) {
	lists := map[string]func(string, ...asynq.ListOption) ([]*asynq.TaskInfo, error){
		"waiting": inspector.ListPendingTasks, "scheduled": inspector.ListScheduledTasks,
		"retry": inspector.ListRetryTasks, "failed": inspector.ListArchivedTasks,
	}
	for _, task := range must(lists[state](settings.Queue)) {
		views = append(views, view{ID: task.ID, Task: task.Type, Payload: task.Payload, Error: task.LastErr})
	}
	return views
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}
