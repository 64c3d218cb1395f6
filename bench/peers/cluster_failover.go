package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// clusterFailover is the scenario in which a primary of a cluster is killed.
const clusterFailover = "cluster failover"

// outage records what a client's callers saw while a cluster replaced a killed primary.
type outage struct {
	NotRun     int     // errors that prove that the command did not run
	Doubt      int     // errors after which the command may have run
	Duplicates int     // executions in excess of the calls that succeeded or may have run
	Gap        float64 // the longest time between two successes of a caller, in s
	Election   float64 // time from killing the primary until the new one accepted a write, in s
}

func measureOutage(c clusterClient, addr string, spins float64) (o outage, err error) {
	addrs := strings.Split(addr, ",")
	s, err := c.open(addrs)
	if err != nil {
		return o, err
	}
	err = o.kill(s, addrs, int(20*spins))
	return o, errors.Join(err, s.close())
}

// kill kills a primary while 64 callers increment their own keys, and compares the counts on the
// servers with the results of the calls. A caller waits 10 ms after an error.
func (o *outage) kill(s store, addrs []string, work int) error {
	var (
		all  sync.WaitGroup
		over atomic.Bool // once set, each caller stops after its next success
		each [64]struct {
			outage
			answered int
		}
	)
	for i := range each {
		all.Go(func() {
			me := &each[i]
			for last := time.Now(); ; spin(work) {
				end := over.Load()
				err := s.incr(context.Background(), fmt.Sprint("count", i))
				if err == nil {
					me.answered++
					me.Gap, last = max(me.Gap, time.Since(last).Seconds()), time.Now()
					if end {
						return
					}
					continue
				}
				if provesNotRun(err) {
					me.NotRun++
				} else {
					me.Doubt++
				}
				time.Sleep(10 * time.Millisecond)
			}
		})
	}
	time.Sleep(200 * time.Millisecond)
	err := o.killPrimary(addrs)
	over.Store(true)
	all.Wait()
	for i, me := range each {
		count, _, wrong := askNodes(addrs, "GET", fmt.Sprint("count", i))
		err = errors.Join(err, wrong)
		ran, _ := strconv.Atoi(fmt.Sprint(count))
		o.Duplicates += max(ran-me.answered-me.Doubt, 0)
		o.NotRun = o.NotRun + me.NotRun
		o.Doubt = o.Doubt + me.Doubt
		o.Gap = max(o.Gap, me.Gap)
	}
	return err
}

// killPrimary kills a primary with SIGKILL and waits until another one serves in its place.
func (o *outage) killPrimary(addrs []string) error {
	const key = "served"
	_, primary, err := askNodes(addrs, "INCR", key)
	if err != nil {
		return err
	}
	info, _, err := askNodes([]string{primary}, "INFO", "server")
	if err != nil {
		return err
	}
	pid, err := strconv.Atoi(regexp.MustCompile(`process_id:(\d+)|$`).FindStringSubmatch(fmt.Sprint(info))[1])
	if err != nil {
		return err
	}
	p, err := os.FindProcess(pid)
	if err != nil {
		return err
	}
	killed := time.Now()
	if err := p.Kill(); err != nil {
		return err
	}
	_, _, err = askNodes(addrs, "INCR", key)
	o.Election = time.Since(killed).Seconds()
	return err
}

// askNodes tries the nodes in order until one runs the command. It returns the reply and that
// node's address.
func askNodes(addrs []string, args ...string) (reply any, addr string, err error) {
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		for _, addr := range addrs {
			var w *testserver.Witness
			if w, err = testserver.NewWitness(context.Background(), "tcp", addr, nil); err != nil {
				continue
			}
			reply, err = w.Do(args...)
			_ = w.Close()
			if err == nil {
				return reply, addr, nil
			}
		}
	}
	return nil, "", err
}

// failoverTable runs the failover scenario for each client on a new cluster, and formats the
// results. The scenario is repeated once per three benchmark rounds, but at least once.
func (r *run) failoverTable() string {
	outages := map[string][]outage{}
	for range max(r.options.roundCount()/3, 1) {
		for _, c := range clusterClients {
			server, addr, err := startServer("cluster")
			if err != nil {
				r.failures = append(r.failures, err)
				continue
			}
			o := runScenario[outage](r, clusterFailover, c.name, addr, 0)
			_ = server.stop()
			fmt.Fprintf(os.Stderr, "%s, %s: %+v\n", clusterFailover, c.name, o)
			outages[c.name] = append(outages[c.name], o)
		}
	}
	return outageTable(outages)
}

// outageTable formats one row per client, with the summed counts and the median times.
func outageTable(outages map[string][]outage) string {
	var rows [][]string
	for _, c := range clusterClients {
		var sum outage
		var gaps, elections []float64
		for _, o := range outages[c.name] {
			sum.NotRun = sum.NotRun + o.NotRun
			sum.Doubt = sum.Doubt + o.Doubt
			sum.Duplicates = sum.Duplicates + o.Duplicates
			gaps, elections = append(gaps, o.Gap), append(elections, o.Election)
		}
		rows = append(rows, []string{
			c.name, strconv.Itoa(len(gaps)), strconv.Itoa(sum.NotRun), strconv.Itoa(sum.Doubt), strconv.Itoa(sum.Duplicates),
			fmt.Sprintf("%.1f s", median(gaps)), fmt.Sprintf("%.1f s", median(elections)),
		})
	}
	return markdown([]string{"failover", "kills", "errors: not run", "errors: in doubt", "duplicate writes", "longest gap", "election"}, rows)
}
