package target

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/internal/framework"
	"github.com/fdengine/fullduplex/jobs/internal/redisurl"
	"github.com/fdengine/fullduplex/jobs/internal/text"
)

func (s *spec) take(name string) (value string, ok bool, err error) {
	return redisurl.Take(s.query, name)
}

func (s *spec) unknown(own string, known ...string) []error {
	return redisurl.Unknown(&s.url, s.query, own, known...)
}

func (s *spec) parseRedis() error {
	if kinds := s.frameworkKinds(); kinds != nil {
		return s.parseFramework(kinds)
	}
	stream, isStream, err1 := s.take("stream")
	list, isList, err2 := s.take("list")
	faults := []error{err1, err2, s.parseBody()}
	if unknown := s.unknown("stream, list, body", redisurl.Params[:]...); unknown != nil {
		unknown[len(unknown)-1] = fmt.Errorf("%w; for the queue of a framework, %s, with task; for a set of queues, set, with queue", unknown[len(unknown)-1], text.List(framework.Keys(), "or"))
		faults = append(faults, unknown...)
	}
	if isStream && isList {
		faults = append(faults, errors.New("stream and list are both given"))
	}
	if s.body != bodyPayload && !isList {
		faults = append(faults, errors.New("body is for lists and tubes: a stream has fields"))
	}
	switch {
	case isList:
		s.key, s.list = list, true
	case isStream:
		s.key = stream
	default:
		s.key = "jobs"
	}
	s.url.RawQuery = s.query.Encode()
	return errors.Join(faults...)
}

func (s *spec) parseBody() error {
	switch value, ok, err := s.take("body"); {
	case err != nil:
		return err
	case value == "job":
		s.body = bodyJob
	case ok && value != "payload":
		return fmt.Errorf("body is %q: want payload or job", value)
	}
	return nil
}

var errBeanstalkCredentials = errors.New("beanstalkd does not support a user or password")

func (s *spec) parseBeanstalk() error {
	var faults []error
	if s.url.User != nil {
		faults = append(faults, errBeanstalkCredentials)
	}
	if s.url.Hostname() == "" {
		faults = append(faults, errors.New("no host"))
	}
	s.key = strings.TrimPrefix(s.url.Path, "/")
	if s.key == "" {
		faults = append(faults, errors.New("no tube: want beanstalk://host:port/TUBE"))
	}
	faults = append(faults, s.parseBody(), s.seconds("delay", 0, &s.delay), s.seconds("ttr", time.Second, &s.ttr))
	if value, ok, err := s.take("priority"); err != nil {
		faults = append(faults, err)
	} else if ok {
		n, err := strconv.ParseUint(value, 10, 32)
		if err != nil {
			faults = append(faults, fmt.Errorf("priority is %q: want 0 to %d", value, uint32(math.MaxUint32)))
		}
		s.priority = uint32(n)
	}
	return errors.Join(append(faults, s.unknown("body, priority, delay, ttr")...)...)
}

// seconds parses the named parameter as a duration and stores it in *into. beanstalkd counts whole
// seconds, so a fraction is rounded up when the job is sent.
func (s *spec) seconds(name string, least time.Duration, into *time.Duration) error {
	value, ok, err := s.take(name)
	if err != nil || !ok {
		return err
	}
	const most = math.MaxUint32 * time.Second
	d, err := time.ParseDuration(value)
	if err != nil || d < least || d > most {
		return fmt.Errorf("%s is %q: want a duration such as 90s, from %v to %v", name, value, least, most)
	}
	*into = d
	return nil
}
