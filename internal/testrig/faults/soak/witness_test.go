package soak

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// The functions in this file query the servers directly, without the proxies or the library under
// test.

// disconnectClients resets the clients' connections, and waits until the test's direct connection is the only
// one on each server. The servers have then finished all requests from the old connections.
func (r *rig) disconnectClients() {
	r.t.Helper()
	w := r.cache.Witness()
	reset := func() { // called repeatedly, because a reset during an idle ping makes the client redial
		for _, s := range r.sites {
			s.proxy.Each(func(l *relay.Link) { l.Reset(relay.BothSides) })
		}
	}
	r.until("the redis-server to be left alone", func() bool {
		reset()
		v, err := w.Do("INFO", "clients")
		require.NoError(r.t, err)
		return strings.Contains(v.(string), "connected_clients:1\r\n")
	})
	require.NoError(r.t, w.Close())

	tubes := testserver.AskTubes(r.t, r.tubes.Addr())
	r.until("the beanstalkd to be left alone", func() bool {
		reset()
		return tubes.Stat("stats", "current-connections") == 1
	})
}

// readEntries returns all entries of a Redis stream.
func (r *rig) readEntries(key string) (out []found) {
	r.t.Helper()
	v, err := r.cache.Do("XRANGE", key, "-", "+")
	require.NoError(r.t, err)
	for _, e := range v.([]any) {
		pair := e.([]any)
		fields := pair[1].([]any)
		require.Len(r.t, fields, 2)
		out = append(out, found{pair[0].(string), fields[1].(string)})
	}
	return out
}

// readList returns all elements of a Redis list.
func (r *rig) readList(key string) (out []found) {
	r.t.Helper()
	v, err := r.cache.Do("LRANGE", key, "0", "-1")
	require.NoError(r.t, err)
	for _, e := range v.([]any) {
		out = append(out, found{"", e.(string)})
	}
	return out
}

// judge reads the data of both servers, compares it with the recorded outcomes, and returns all
// violations.
func (r *rig) judge() (wrongs []error) {
	r.t.Helper()
	wrongs = append(wrongs, r.mu.wrongs...)
	for _, s := range r.entries {
		wrongs = append(wrongs, s.judge(r.readEntries(s.name))...)
	}
	for _, s := range r.lists {
		wrongs = append(wrongs, s.judge(r.readList(s.name))...)
	}
	for _, c := range r.counters {
		v, err := r.cache.Do("GET", c.key)
		require.NoError(r.t, err)
		n := 0
		if text, ok := v.(string); ok {
			n, err = strconv.Atoi(text)
			require.NoError(r.t, err)
		}
		wrongs = append(wrongs, c.judge(int64(n))...)
	}
	for _, c := range r.cells {
		v, err := r.cache.Do("GET", c.key)
		require.NoError(r.t, err)
		wrongs = append(wrongs, c.judge(v)...)
	}
	return append(wrongs, r.judgeJobs()...)
}

// judgeJobs groups the stored jobs by series and checks each series. Each kill of beanstalkd may
// leave one half-written job filled with zeros, and may lose up to testserver.LostPerKill jobs.
// Losses within that limit are not violations.
func (r *rig) judgeJobs() (wrongs []error) {
	r.t.Helper()
	by := map[string][]found{}
	torn := 0
	lost := 0
	for body, ids := range testserver.AskTubes(r.t, r.tubes.Addr()).Jobs("default") {
		if strings.Trim(body, "\x00") == "" {
			torn += len(ids)
			continue
		}
		name, _, _ := strings.Cut(body, "#")
		for _, id := range ids {
			by[name] = append(by[name], found{id, body})
		}
	}
	kills := r.sites[tubeSite].kills
	if torn > kills {
		wrongs = append(wrongs, fmt.Errorf("%d torn jobs after %d kills", torn, kills))
	}
	for _, s := range r.jobs {
		has := by[s.name]
		for _, f := range s.missing(has) {
			lost++
			if lost <= kills*testserver.LostPerKill {
				has = append(has, f)
			}
		}
		wrongs = append(wrongs, s.judge(has)...)
		delete(by, s.name)
	}
	for name, list := range by {
		wrongs = append(wrongs, fmt.Errorf("%d foreign jobs of %q", len(list), name))
	}
	return wrongs
}
