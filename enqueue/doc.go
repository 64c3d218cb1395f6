// Package enqueue adds jobs to Redis: for a [redis.QueueWorker], or for the workers of Sidekiq, Celery,
// asynq, BullMQ and RQ. It batches concurrent calls, and stores each job at most once
// however often a lost connection makes it resend.
//
// # Enqueuing
//
// Make a [Producer] with [NewStream], [NewSidekiq], [NewCelery], [NewAsynq], [NewBullMQ] or
// [NewRQ], and share it between goroutines:
//
//	p, err := enqueue.NewSidekiq(c, enqueue.SidekiqOptions{Queue: "mail"})
//	if err != nil {
//		log.Fatal(err)
//	}
//	defer p.Shutdown(ctx)
//	id, err := p.Enqueue(ctx, enqueue.Job{Task: "Deliver", Args: []any{42, "welcome"}})
//
// [NewList] does the same for plain lists. [Job.Queue] sends a job to another queue. To add many jobs
// from one goroutine, use [Producer.EnqueueAsync] and then [Producer.Shutdown].
//
// # Errors
//
// A [Job] that the framework cannot express fails unsent with a [*FieldError]. With NewStream, asynq, BullMQ and
// RQ, the id of a job that the framework still holds is [ErrExists]. With the option Remember, so is any
// id that was stored within that time, in every kind of queue. With NewStream, the id of a dead job is
// [ErrDead], and a full queue is [ErrBacklog]. All other errors, and the limits of the
// guarantee, are those of [redis.ListProducer].
//
// # Limits
//
// A producer writes the framework's keys itself, so it does not see settings in the application's
// code, such as routes, default options and client middleware. State those that matter in the
// producer's options: [SidekiqOptions.ActiveJob], key prefixes, priorities and BullMQ's job options.
// docs/queues/FRAMEWORKS.md lists what to look up, the tested versions and the ACL permissions.
package enqueue
