// Package target implements jobsub's destinations: a jobd cluster, an embedded jobd, a Redis stream
// or list, a beanstalkd tube, or several of these. It encodes jobs, interprets replies and reads
// jobs back for verification. It marks which commands are idempotent and leaves retries to the
// engine.
//
// This package is part of the implementation of jobsub, and exported only for compatibility.
// Applications use package jobs instead.
package target

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs/submit"
	"github.com/fdengine/fullduplex/redis"
)

// Target is a submit.Target that can also be read back.
type Target interface {
	submit.Target
	// ReadBack calls found for each job that the server holds and that was not there when the first run began, in
	// the server's order. The slices are valid during the call; id and queue are empty where only payloads arrive
	// (submit.Traits.Bare). It does not tell whose jobs they are. Call it after Shutdown.
	ReadBack(ctx context.Context, found func(id, queue, payload []byte)) error
	// Parts are the targets it consists of, by submit.Traits.Part; itself, when it is one.
	Parts() []Part
	// Engine is the state of the connections below, added up.
	Engine() fdengine.Stats
	// Close frees everything, an embedded server included. Shutdown comes first when jobs were submitted.
	Close() error
}

// Part names one target.
type Part struct {
	Name    string // what decides which jobs it gets; without user and password
	Mark    string // where it stood when the first run began; empty: not known
	Warning string // something that the user should know, after the run; usually empty
}

// Options configure Open.
type Options struct {
	// Retries is how often a job that may have been taken is sent again; default: 16 times where that leaves one
	// (submit.Traits.Once), and never elsewhere; negative = never.
	Retries   int
	IDs       IDs
	MaxOutage time.Duration // how long a job waits for a usable connection; 0 = the library's default, negative = for ever
	Wait      bool          // there may be a Wait, see Waiter
	Verify    bool          // there will be a ReadBack: a user who may not read is refused at once
	ReadBack  bool          // there may be a ReadBack: a beanstalkd needs a word with the server before the first job for that
	// Failover says that the targets, which must be tubes, have the same workers: jobs go to the first, and to the next
	// where that one takes none.
	Failover bool
	// Mark is where an earlier run found a target of that name (Part.Mark); empty, or a nil func: there was none.
	Mark func(name string) string
	// LegacyHash spreads jobs over several targets as the first version of jobsub did, which is needed to
	// resume its runs. See DetectHash.
	LegacyHash bool

	// Idempotent resends jobs after a lost reply without duplicating or reordering them, also those
	// without an id. It needs Redis targets, no Retries, and a MaxOutage of at most two minutes.
	Idempotent bool
	// Replicas is how many replicas must hold a job before it is acknowledged. It implies Idempotent.
	Replicas int

	// Replace makes a job with an id replace an ended jobd job with that id. Other targets ignore it.
	Replace bool
}

func (o Options) idempotent() bool { return o.Idempotent || o.Replicas > 0 }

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
	if o.idempotent() && o.Retries != 0 {
		errs = append(errs, errors.New("--idempotent and --replicas resend jobs for up to --max-outage: want neither --retries nor --no-retry"))
	}
	if o.idempotent() && (o.MaxOutage < 0 || o.MaxOutage > redis.MaxProducerTimeout) {
		errs = append(errs, fmt.Errorf("--max-outage is %v: want at most %v with --idempotent or --replicas", o.MaxOutage, redis.MaxProducerTimeout))
	}
	return errors.Join(errs...)
}

func (o Options) markOf(name string) string {
	if o.Mark == nil {
		return ""
	}
	return o.Mark(name)
}

// Open connects to what the specs name; several targets share the jobs by hash of their ids.
//
//	embedded:                                  a job controller inside this process, gone with it
//	redis://[user:password@]host:port[/db][?stream=NAME | list=NAME]   (default: stream "jobs")
//	beanstalk://host:port/TUBE
//	jobd://host:port,host:port,host:port                               all nodes of a job controller, see jobs.ParseURL
//
// Lists and tubes take body=payload (default) or body=job; tubes also priority, delay and ttr. Open returns after
// one answered round trip to each, or with the first error, within ctx. It waits for each as long as a job would,
// Options.MaxOutage.
func Open(ctx context.Context, specs []string, o Options) (Target, error) {
	parsed, err := check(specs, o)
	if err != nil {
		return nil, err
	}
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
		if err := f.begin(); err != nil {
			return nil, errors.Join(err, f.Close())
		}
		return f, nil
	}
	if len(ts) == 1 {
		return ts[0], nil
	}
	return newSpread(ts, o), nil
}

// Check says what is wrong with the specs or the options, without connecting to anything.
func Check(specs []string, o Options) error {
	_, err := check(specs, o)
	return err
}

func check(specs []string, o Options) ([]spec, error) {
	errs := []error{o.validate()}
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
				errs = append(errs, fmt.Errorf("target %d%s: %w", i+1, shown(text), fault))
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
		errs = append(errs, alike(parsed))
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

// alike says why targets cannot stand in for one another. The ids that a Redis server remembers are known to no other.
func alike(all []spec) error {
	for _, s := range all {
		if s.scheme != "beanstalk" || s.body != all[0].body {
			return errors.New("failover is for beanstalk://host:port/TUBE targets only, all with the same body parameter")
		}
	}
	return nil
}

// faultsOf takes apart what errors.Join has put together.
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

// NeedJSON says whether one of the specs wants jobs as JSON objects, which plain lines are not; see ErrBody.
func NeedJSON(specs []string) bool {
	for _, text := range specs {
		if s, fit, err := parseSpec(text); fit && err == nil && s.body == bodyJob {
			return true
		}
	}
	return false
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

// Redact returns spec with its passwords hidden, for showing.
func Redact(spec string) string {
	u, err := url.Parse(spec)
	if err != nil {
		return "(not a URL)"
	}
	for _, name := range []string{"password", "sentinel_password"} {
		if q := u.Query(); q.Has(name) {
			q.Set(name, "xxxxx")
			u.RawQuery = q.Encode()
		}
	}
	return u.Redacted()
}
