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

	"github.com/fdengine/fullduplex/internal/testserver"
)

// told is what a client did for its callers in a cluster, and what it told them when a master was killed.
type told struct {
	Rates    [2]float64 // thousand commands a second, with 64 callers and with 256
	NotRun   int        // errors that say so
	Doubt    int        // other errors
	TooOften int        // how many more commands ran than were answered or in doubt
	Gap      float64    // the longest time between two successes of a caller, in s
	Outage   float64    // from the kill until a server took a write in the place of the killed one, in s
}

func measureStore(s storeOf, addr string, spins float64, length time.Duration) (t told, err error) {
	for i, callers := range []int{64, 256} {
		r, err := measure(contender{open: s.client}, cell{callers: callers, work: 20, size: 64}, addr, spins, length)
		if err != nil {
			return t, err
		}
		t.Rates[i] = r[rate]
	}
	addrs := strings.Split(addr, ",")
	st, err := s.open(addrs)
	if err != nil {
		return t, err
	}
	return t, errors.Join(t.kill(st, addrs, int(20*spins)), st.close())
}

// kill ends a master while 64 callers count, each with a key of its own, and compares what the servers have counted with
// what the callers were told. A caller who got an error waits 10 ms.
func (t *told) kill(s store, addrs []string, work int) error {
	var (
		all  sync.WaitGroup
		over atomic.Bool // each caller goes on until a success after that
		each [64]struct {
			told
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
				if saysNotRun(err) {
					me.NotRun++
				} else {
					me.Doubt++
				}
				time.Sleep(10 * time.Millisecond)
			}
		})
	}
	time.Sleep(200 * time.Millisecond)
	err := t.killMaster(addrs)
	over.Store(true)
	all.Wait()
	for i, me := range each {
		count, _, wrong := askNodes(addrs, "GET", fmt.Sprint("count", i))
		err = errors.Join(err, wrong)
		ran, _ := strconv.Atoi(fmt.Sprint(count))
		t.TooOften += max(ran-me.answered-me.Doubt, 0)
		t.NotRun, t.Doubt, t.Gap = t.NotRun+me.NotRun, t.Doubt+me.Doubt, max(t.Gap, me.Gap)
	}
	return err
}

// killMaster kills a master with SIGKILL and waits until another one serves in its place.
func (t *told) killMaster(addrs []string) error {
	const key = "served"
	_, master, err := askNodes(addrs, "INCR", key)
	if err != nil {
		return err
	}
	info, _, err := askNodes([]string{master}, "INFO", "server")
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
	t.Outage = time.Since(killed).Seconds()
	return err
}

// askNodes asks one node after the other until one runs the command, and says which one that was.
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

// cluster measures all stores, and writes the result to its place in the manual below root; "": it only prints.
func (r *run) cluster(root string) error {
	of := make([][]told, len(stores))
	r.turns(len(stores), func(i int) {
		of[i] = append(of[i], one[told](r, "cluster", "", "cluster", stores[i].name))
		fmt.Printf("%-16s %+v\n", stores[i].name, of[i][len(of[i])-1])
	})
	text := fmt.Sprintf("%s; %s; `make peers-cluster`, %d rounds.\n\n%s",
		machine(), r.begun.Format("2006-01-02"), r.rounds, clusterTable(of))
	fmt.Println(r.quiet())
	for _, f := range r.failures {
		text += fmt.Sprintf("\nFailed: %s\n", f)
	}
	fmt.Printf("\n%s", text)
	if root == "" || len(r.failures) > 0 {
		return nil
	}
	return fill(root, "make peers-cluster", text)
}

// clusterTable has the sums of the errors and the medians of all else.
func clusterTable(of [][]told) string {
	var b strings.Builder
	b.WriteString("| | 64 callers, thousand commands/s | 256 callers | errors: not run | errors: in doubt | duplicate writes | longest gap | election |\n" +
		"|---|---:|---:|---:|---:|---:|---:|---:|\n")
	for i, rounds := range of {
		var sum told
		var all [4][]float64
		for _, t := range rounds {
			sum.NotRun, sum.Doubt, sum.TooOften = sum.NotRun+t.NotRun, sum.Doubt+t.Doubt, sum.TooOften+t.TooOften
			for j, v := range []float64{t.Rates[0], t.Rates[1], t.Gap, t.Outage} {
				all[j] = append(all[j], v)
			}
		}
		fmt.Fprintf(&b, "| %s | %s | %s | %d | %d | %d | %.1f s | %.1f s |\n", stores[i].name,
			number3(median(all[0])), number3(median(all[1])), sum.NotRun, sum.Doubt, sum.TooOften, median(all[2]), median(all[3]))
	}
	return b.String()
}
