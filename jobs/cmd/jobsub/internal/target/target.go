// Package target implements jobsub's destinations: a jobd cluster, an embedded jobd, a Redis stream
// or list, the queue of a framework, a beanstalkd tube, or several of these. It encodes jobs, interprets replies and reads
// jobs back for verification. It marks which commands are idempotent and leaves retries to the
// engine.
package target

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/framework"
	"github.com/fdengine/fullduplex/internal/parts"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/tally"
	"github.com/fdengine/fullduplex/jobs/internal/redisurl"
	"github.com/fdengine/fullduplex/jobs/internal/textfile"
)

// Target is a submit.Target that can also be read back.
type Target interface {
	submit.Target
	// ReadBack calls found, in the server's order, for each job that was added since the first run
	// began and is still on the server. That may include jobs from other producers. The slices are
	// valid only during the call of found. id and queue are empty if the target stores only
	// payloads (submit.Traits.Bare). Call ReadBack after Shutdown.
	ReadBack(ctx context.Context, found func(id, queue, payload []byte)) error
	// Parts describes the individual targets, indexed by submit.Traits.Part. A single target has
	// one part.
	Parts() []Part
	// Engine returns the sum of the engine statistics of the target's connections.
	Engine() fdengine.Stats
	// Close releases all resources, including an embedded server. If jobs were submitted, call
	// Shutdown first.
	Close() error
}

// Part describes one of the individual targets of a run.
type Part struct {
	Name    string      // canonical URL without credentials; determines which jobs the target gets
	Mark    string      // the target's end position when the first run began; empty if unknown
	Epoch   string      // the current state.Place.Epoch
	Warning string      // message to show the user after the run; usually empty
	Doubt   tally.Doubt // reasons given in Warning why acknowledged jobs may never run
}

// Options configure Open.
type Options struct {
	// Retries is how many times a job that may have been stored is resent. The default is 16 for
	// jobs that the target deduplicates (submit.Traits.Once), and 0 for others. A negative value
	// disables resending. Counted batches for Redis ignore it.
	Retries   int
	IDs       IDs
	MaxOutage time.Duration // how long a job waits for a usable connection; 0 = the library's default, negative = forever
	Wait      bool          // track submitted jobs so that Waiter.Wait can be called
	Verify    bool          // ReadBack will be called, so Open fails if the user may not read
	ReadBack  bool          // ReadBack may be called, so Open records a start position in beanstalkd
	Queues    int           // how many queues of a set the input fills, or 0 if that is not known in advance
	// Failover treats the targets, which must be tubes, as interchangeable. Jobs go to the first
	// one, and to the next when that one fails to accept them.
	Failover bool
	// Mark returns the Part.Mark that an earlier run recorded for the named target, or "" if there
	// is none. Mark may be nil.
	Mark func(name string) string
	// LegacyHash spreads jobs over several targets as jobsub did before release 0.1.0, which is
	// needed to resume those runs. See DetectHash.
	LegacyHash bool

	// Idempotent refuses targets other than Redis. Jobs for Redis go in counted batches unless Plain is set:
	// they are resent after a lost reply without duplicates or reordering, and a loss is noticed.
	Idempotent bool
	// Plain sends jobs to a Redis list or stream without a count, so that the server can lose them unnoticed.
	// It needs fewer permissions, and no script for jobs without ids.
	Plain bool
	// Replicas is how many replicas must hold a job before it is acknowledged. It implies Idempotent.
	Replicas int
	// Evidence, if set, records what Audit needs to check the jobs of an idempotent run later.
	Evidence *state.Evidence
	// OnLoss, if set, is called on a target's goroutine as soon as a batch proves a loss. Shutdown
	// returns that loss too.
	OnLoss func(*submit.LossError)

	// Window is the run's limit on jobs in flight. An idempotent target sizes its batches to fit.
	Window parts.Window

	// AllowEviction lets Open accept a Redis server that may evict the queue.
	AllowEviction bool

	// Replace makes a job with an id replace an ended jobd job with that id. Other targets ignore it.
	Replace bool

	// Queue is the queue that the user has chosen for the jobs that name none, if any. The queue of a
	// framework refuses another name, but a whole set does not.
	Queue string
	// Preview, if set, receives the first job that Plan would give to each queue of a framework, in
	// the form in which a worker would be called.
	Preview func(target, call string)
	// Warn, if set, receives a warning as soon as a target has one. It may be called on any goroutine.
	Warn func(text string)

	// Passwords, if set, makes all calls with these options share one reading of each password-file.
	Passwords *textfile.Passwords

	// WrapListener, if set, wraps the listener of an embedded server. Other targets ignore it.
	WrapListener func(net.Listener) net.Listener
}

func (o Options) idempotent() bool { return o.Idempotent || o.Replicas > 0 }

// forRedis returns the options for a target on a Redis server.
func (o Options) forRedis() Options {
	o.Idempotent = o.Idempotent || !o.Plain
	return o
}

// suggestPlain adds the way out to an error that only counted batches have, unless o needs them.
func (o Options) suggestPlain(err error) error {
	if err == nil || o.idempotent() {
		return err
	}
	return errors.Join(err, errors.New("--idempotent=false needs no script for jobs without ids, and no further key; "+
		"but a cut connection then leaves jobs in doubt, and jobs that Redis loses go unnoticed"))
}

func (o Options) validate() error {
	var errs []error
	if o.Retries > 1000 {
		errs = append(errs, fmt.Errorf("Retries is %d: want at most 1000", o.Retries))
	}
	if o.IDs > IDsNever {
		errs = append(errs, fmt.Errorf("IDs is %d: want at most %d", o.IDs, IDsNever))
	}
	if o.Replicas < 0 {
		errs = append(errs, fmt.Errorf("Replicas is %d: want at least 0", o.Replicas))
	}
	if o.Plain && o.idempotent() {
		errs = append(errs, errors.New("--replicas and the queue of a framework need a count: want no --idempotent=false"))
	}
	if o.idempotent() && o.Retries != 0 {
		errs = append(errs, errors.New("--idempotent, --replicas and the queue of a framework resend jobs for up to --max-outage: want neither --retries nor --no-retry"))
	}
	return errors.Join(errs...)
}

func (o Options) markOf(name string) string {
	if o.Mark == nil {
		return ""
	}
	return o.Mark(name)
}

// Open connects to the targets that specs describe. Unless Options.Failover is set, several targets
// share the jobs by a hash of the id. If the input gives a job no id, its payload is hashed
// instead, except with IDsAlways.
//
//	embedded:                                  a jobd node in this process; its jobs are temporary
//	redis://[user:password@]host:port[/db][?stream=NAME | list=NAME]   (default: stream "jobs")
//	redis://...?sidekiq=QUEUE&task=NAME        or celery, asynq, bullmq or rq; implies Options.Idempotent
//	redis://...?set=SET[&queue=QUEUE]          a set of queues, or one of them; it counts as a framework
//	beanstalk://host:port/TUBE
//	jobd://host:port,host:port,host:port       all nodes of a jobd cluster, see jobs.ParseURL
//
// Lists and tubes take body=payload (default) or body=job. Tubes also take priority, delay and ttr.
// Open returns once each target has replied, at the first error, or when ctx is done. It waits up
// to Options.MaxOutage for each target.
func Open(ctx context.Context, specs []string, o Options) (Target, error) {
	o.Idempotent = o.Idempotent || HasFramework(specs)
	parsed, err := check(specs, o)
	if err != nil {
		return nil, err
	}
	o.Window.Targets = len(parsed)
	var ts []Target
	for _, s := range parsed {
		t, err := s.open(ctx, o)
		if err != nil {
			for _, t := range ts {
				err = errors.Join(err, t.Close())
			}
			return nil, err
		}
		ts = append(ts, t)
	}
	if o.Failover {
		f := newFailover(ts)
		if err := f.selectFirst(); err != nil {
			return nil, errors.Join(err, f.Close())
		}
		return f, nil
	}
	if len(ts) == 1 {
		return ts[0], nil
	}
	return newSpread(ts, o), nil
}

// Check validates specs and the options without connecting to anything.
func Check(specs []string, o Options) error {
	_, err := check(specs, o)
	return err
}

func check(specs []string, o Options) ([]spec, error) {
	o.Idempotent = o.Idempotent || HasFramework(specs)
	errs := []error{o.validate()}
	if o.MaxOutage < 0 && !o.Plain && HasRedis(specs) {
		errs = append(errs, fmt.Errorf("MaxOutage is %v: want a limit for Redis, or Plain", o.MaxOutage))
	}
	if len(specs) == 0 {
		errs = append(errs, errors.New("no target"))
	}
	var parsed []spec
	names := map[string]bool{}
	for i, text := range specs {
		s, fit, err := parseSpec(text)
		if fit && s.scheme != "embedded" {
			err = errors.Join(err, s.check(o))
		}
		if fit && s.scheme != "redis" && o.idempotent() {
			err = errors.Join(err, errNotRedis(s.scheme))
		}
		if err == nil && names[s.name()] {
			err = fmt.Errorf("%s is given twice", s.name())
		}
		if err != nil {
			for _, fault := range faultsOf(err) {
				errs = append(errs, fmt.Errorf("target %d%s: %w", i+1, displayURL(text), fault))
			}
			continue
		}
		names[s.name()] = true
		parsed = append(parsed, s)
	}
	switch {
	case !o.Failover:
	case len(specs) < 2:
		errs = append(errs, errors.New("failover needs several targets"))
	default:
		errs = append(errs, checkFailover(parsed))
	}
	return parsed, errors.Join(errs...)
}

func errNotRedis(scheme string) error {
	why := "jobd always deduplicates and replicates its jobs"
	if scheme == "beanstalk" {
		why = "beanstalkd can neither deduplicate nor replicate jobs"
	}
	return errors.New("--idempotent and --replicas are for Redis targets: " + why)
}

// checkFailover returns an error unless the targets can replace each other in a failover. Redis targets
// cannot, because each server deduplicates only the ids that it has stored itself.
func checkFailover(all []spec) error {
	for _, s := range all {
		if s.scheme != "beanstalk" || s.body != all[0].body {
			return errors.New("failover is for beanstalk://host:port/TUBE targets only, all with the same body parameter")
		}
	}
	return nil
}

// faultsOf flattens the errors joined by errors.Join into a list.
func faultsOf(err error) []error {
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		return []error{err}
	}
	var all []error
	for _, e := range joined.Unwrap() {
		all = append(all, faultsOf(e)...)
	}
	return all
}

// NeedJSON reports whether any of the specs has body=job, which requires JSON payloads; see
// ErrBody.
func NeedJSON(specs []string) bool {
	for _, text := range specs {
		if s, fit, err := parseSpec(text); fit && err == nil && s.body == bodyJob {
			return true
		}
	}
	return false
}

// HasRedis reports whether one of specs is on a Redis server.
func HasRedis(specs []string) bool {
	return slices.ContainsFunc(specs, func(text string) bool {
		s, _, _ := parseSpec(text)
		return s.scheme == "redis"
	})
}

// DropsQueue reports whether any of the specs stores the payload alone, without the job's queue.
func DropsQueue(specs []string) bool {
	return slices.ContainsFunc(specs, func(text string) bool {
		s, _, err := parseSpec(text)
		return err == nil && s.body == bodyPayload && (s.list || s.scheme == "beanstalk")
	})
}

// RoundsIntegers reports whether the usual workers of any of the specs read numbers as doubles.
func RoundsIntegers(specs []string) bool {
	return slices.ContainsFunc(specs, func(text string) bool {
		t := TaskOf(text)
		return t != nil && t.Framework == framework.BullMQ
	})
}

// CanSchedule reports whether all the targets support submit.Job.Schedule.
func CanSchedule(specs []string) bool {
	for _, text := range specs {
		if s, _, _ := parseSpec(text); s.scheme != "jobd" && s.scheme != "embedded" {
			return false
		}
	}
	return true
}

// Redact returns spec with its passwords masked, for display.
func Redact(spec string) string {
	u, err := url.Parse(spec)
	if err != nil {
		return "(not a URL)"
	}
	for _, name := range redisurl.SecretParams {
		if q := u.Query(); q.Has(name) {
			q.Set(name, "xxxxx")
			u.RawQuery = q.Encode()
		}
	}
	if _, both := u.User.Password(); !both && u.User.Username() != "" {
		u.User = url.User("xxxxx") // one word before the @ is a password
	}
	return u.Redacted()
}
