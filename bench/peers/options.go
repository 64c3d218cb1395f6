package main

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// options are the benchmark's command-line flags. See parseOptions.
type options struct {
	root                  string
	write, cluster, quick bool
	rounds                int
	targets, loads, peers string
	baseline              string
}

func (o options) roundCount() int {
	switch {
	case o.rounds > 0:
		return o.rounds
	case o.quick:
		return minRounds
	}
	return 10
}

// filtered reports whether the flags select workloads or clients by name. Such a run skips the
// fault-injection scenarios.
func (o options) filtered() bool { return o.loads != "" || o.peers != "" }

// writes reports whether the run updates the results in the documentation. A quick run, or one
// limited to named workloads or clients, does not: partial results must not replace complete ones.
func (o options) writes() bool {
	wholeSections := slices.Contains([]string{"", producerTargets, scriptTargets, serviceTargets}, o.targets)
	return o.write && !o.quick && !o.filtered() && wholeSections
}

// selectLoads returns the workloads that the flags select. Each keeps only the selected peers (the
// clients that this library is compared with).
func (o options) selectLoads() ([]load, error) {
	loadName, err := regexp.Compile(o.loads)
	peerName, err2 := regexp.Compile(o.peers)
	if err := errors.Join(err, err2); err != nil {
		return nil, err
	}
	candidates := singleServerLoads
	if o.cluster {
		candidates = clusterLoads
	}
	wanted := candidates
	if o.targets != "" {
		if wanted, err = loadsOfTargets(strings.Split(o.targets, ",")); err != nil {
			return nil, err
		}
	}
	if o.baseline != "" && slices.Contains(loadNames(wanted), pushing[0].name) {
		candidates, wanted = slices.Concat(candidates, wide), slices.Concat(wanted, wide)
	}
	if strings.Contains(o.loads, "sweep") {
		candidates, wanted = slices.Concat(candidates, frameworkSweep), slices.Concat(wanted, frameworkSweep)
	}
	var selected []load
	for _, l := range candidates {
		if loadName.MatchString(l.name) && slices.Contains(loadNames(wanted), l.name) {
			peers := slices.DeleteFunc(slices.Clone(l.contenders[1:]), func(c contender) bool { return !peerName.MatchString(c.name) })
			l.contenders = slices.Concat(l.contenders[:1], peers)
			selected = append(selected, l)
		}
	}
	if len(selected) == 0 {
		return nil, fmt.Errorf("no load is selected; the loads are:\n%s", strings.Join(loadNames(candidates), "\n"))
	}
	return selected, nil
}

func loadsOfTargets(ids []string) (loads []load, err error) {
	for _, id := range ids {
		before := len(loads)
		for _, t := range targets {
			if t.id == id {
				loads = append(loads, t.loads...)
			}
		}
		if len(loads) == before {
			return nil, fmt.Errorf("unknown target %q: the ids are in targets.go", id)
		}
	}
	return loads, nil
}
