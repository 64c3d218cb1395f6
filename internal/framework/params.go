package framework

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/url"
	"slices"
	"strconv"
	"time"
)

// Params reads the parameters of one of jobsub's target URLs. It collects their faults, and their
// canonical form.
type Params struct {
	take      func(name string) (value string, ok bool, err error)
	faults    []error
	given     map[string]bool
	canonical map[string]string // the options that differ from their default
}

// NewParams returns the Params for a function that removes a parameter and returns its value.
func NewParams(take func(name string) (value string, ok bool, err error)) *Params {
	return &Params{take: take, given: map[string]bool{}, canonical: map[string]string{}}
}

// Parameters returns the names of the parameters that Parse takes for f.
func (f *Framework) Parameters() (names []string) {
	if f.Tries {
		names = append(names, "tries")
	}
	if f.Timeout {
		names = append(names, "job_timeout")
	}
	return append(append(names, f.parameters...), "remember")
}

// Parse returns the queue of f that the value of its Key and the options in p describe. If it fails, the queue
// has only that value as its name, and its features. The faults of single parameters are not in the error,
// but in p.Err.
func (f *Framework) Parse(value string, p *Params) (*Queue, error) {
	tries, timeout := p.number("tries", 1, math.MaxInt32), p.seconds("job_timeout")
	for name, has := range map[string]bool{"tries": f.Tries, "job_timeout": f.Timeout} {
		if p.given[name] && !has {
			p.Faultf("%s: %s has no such setting for a job", name, f.Title)
		}
	}
	remember := p.seconds("remember")
	delete(p.canonical, "remember") // a resumed run may add it

	q, err := f.parse(value, p)
	if err == nil {
		q, err = q.Remembering(remember)
	}
	if err != nil {
		return &Queue{Name: value, Features: f.Features}, err
	}
	q.tries, q.timeout = cmp.Or(tries, q.tries), timeout
	return q, nil
}

// Take returns the value of a parameter, or "" if it is missing. It leaves it out of Query.
func (p *Params) Take(name string) string {
	value, ok, err := p.take(name)
	p.faults, p.given[name] = append(p.faults, err), ok
	return value
}

// Given reports whether a parameter that was taken is in the URL.
func (p *Params) Given(name string) bool { return p.given[name] }

// Faultf records a fault.
func (p *Params) Faultf(format string, args ...any) {
	p.faults = append(p.faults, fmt.Errorf(format, args...))
}

// Err returns all faults so far, or nil.
func (p *Params) Err() error { return errors.Join(p.faults...) }

// Query returns the options that determine what is stored, sorted, and each after an ampersand.
func (p *Params) Query() (query string) {
	for _, name := range slices.Sorted(maps.Keys(p.canonical)) {
		query += "&" + name + "=" + url.QueryEscape(p.canonical[name])
	}
	return query
}

func (p *Params) text(name string) string {
	value := p.Take(name)
	if value != "" {
		p.canonical[name] = value
	}
	return value
}

func (p *Params) flag(name string) bool {
	value := p.Take(name)
	on, err := strconv.ParseBool(cmp.Or(value, "false"))
	if err != nil {
		p.Faultf("%s is %q: want true or false", name, value)
	} else if on {
		p.canonical[name] = "true"
	}
	return on
}

// number returns an integer from least to most, or 0 if the parameter is missing or invalid.
func (p *Params) number(name string, least, most int) int {
	value := p.Take(name)
	if value == "" {
		return 0
	}
	n, err := strconv.Atoi(value)
	if err != nil || n < least || n > most {
		p.Faultf("%s is %q: want %d to %d", name, value, least, most)
		return 0
	}
	p.setNumber(name, n)
	return n
}

func (p *Params) setNumber(name string, n int) {
	if n != 0 {
		p.canonical[name] = strconv.Itoa(n)
	}
}

// seconds returns a duration that is rounded up to seconds, or 0 if the parameter is missing or invalid.
func (p *Params) seconds(name string) time.Duration {
	value := p.Take(name)
	if value == "" {
		return 0
	}
	d, err := time.ParseDuration(value)
	if err != nil || d <= 0 || d > maxTimeout {
		p.Faultf("%s is %q: want a duration with its unit, such as 900s or 15m, and 24h for a day", name, value)
		return 0
	}
	d = (d + time.Second - 1).Truncate(time.Second)
	p.canonical[name] = d.String()
	return d
}
