package main

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/internal/framework"
	"github.com/fdengine/fullduplex/jobs/internal/redisurl"
	"github.com/fdengine/fullduplex/redis"
)

// target is a parsed value of --to.
type target struct {
	options  redis.Options
	set      string
	queue    string // "" if the URL names none
	task     string
	remember time.Duration
}

var errNoSet = errors.New("want the URL of a set, such as 'redis://127.0.0.1:6379/0?set=hooks'")

func parseTarget(text string) (t target, _ error) {
	u, err := url.Parse(text)
	if err != nil { // err quotes the URL, which may contain a password
		return t, errors.New("cannot be parsed as a URL; a / # ? or @ in a password must be percent-encoded, and a port is a number")
	}
	query, err := url.ParseQuery(u.RawQuery)
	if err != nil {
		return t, errors.New("the query string cannot be parsed")
	}
	u.Scheme = strings.Replace(u.Scheme, "valkey", "redis", 1)
	if !slices.Contains([]string{"redis", "rediss", "unix"}, u.Scheme) || !query.Has("set") {
		return t, errNoSet
	}

	t.queue = query.Get("queue")
	params := framework.NewParams(func(name string) (string, bool, error) { return redisurl.Take(query, name) })
	t.set, t.task = params.Take("set"), params.Take("task")
	queue, badQueue := framework.Stream.Parse(t.set, params)
	var files redisurl.Files
	faults := []error{cmp.Or(params.Err(), badQueue), files.Take(u, query)}
	faults = append(faults, redisurl.Unknown(u, query, "set, queue, task, remember", redisurl.Params[:]...)...)
	if err := errors.Join(faults...); err != nil {
		return t, err
	}

	t.remember = queue.Remember
	u.RawQuery = query.Encode()
	t.options, err = files.Options(u, nil)
	return t, err
}

// targets parses all values of --to.
func (f *flags) targets() (targets []target, _ error) {
	if len(f.to) == 0 {
		return nil, fmt.Errorf("--to is missing: %w", errNoSet)
	}
	for _, text := range f.to {
		t, err := parseTarget(text)
		if err != nil {
			return nil, fmt.Errorf("--to: %w", err)
		}
		targets = append(targets, t)
	}
	return targets, nil
}
