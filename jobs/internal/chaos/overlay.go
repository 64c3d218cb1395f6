package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
)

// patch replaces text that occurs exactly once in a file of the jobs module.
type patch struct{ file, old, new string }

// reverts maps each value of -revert to patches that remove one fix from jobd. They are negative
// controls: a chaos run with one applied must fail.
var reverts = map[string][]patch{
	// A node with an empty directory joins an existing cluster even if that has no leader, and
	// accepts Raft connections that are meant for the node that had its address before.
	"identity": {
		{"internal/node/bootstrap.go", "case exists:", `case exists:
			for _, a := range answers {
				if a.Cluster != "" {
					return "joining the cluster", n.create(store.Identity{Cluster: a.Cluster, Founders: a.Founders}, nil)
				}
			}`},
		{"internal/node/peers.go", "if target == string(n.id()) {", `if target != "" {`},
	},
	// A vote's term and candidate are stored in separate commits, and a stored vote is granted
	// again.
	"vote": {
		{"internal/store/manifest.go", "if string(key) == voteTermKey {", "if false {"},
		{"internal/node/vote.go", "&& !s.voted {", "&& false {"},
	},
	// A leader that makes no progress does not step down.
	"progress": {{"internal/node/stall.go", "n.resign(term, stall)", ""}},
	// The election timeout does not grow.
	"election": {{"internal/node/timeouts.go", "min(2*timeout,", "min(timeout,"}},
	// A snoozed job keeps its position in the queue.
	"snooze": {{"internal/queue/requests.go", "s.version >= 5 && q.Delay > 0", "false"}},
	// The server ignores the ID and CONFIRM options of LEASE.
	"lease": {{"internal/queue/lease.go", "if g := s.grants[q.ID]; g != nil {", `q.ID, q.Confirm = "", false
		if g := s.grants[q.ID]; g != nil {`}},
}

// overlay returns the sources that differ from the product's: the clock, the disk, and the named
// reverts. An empty name is ignored.
func overlay(names ...string) (jobdtest.Overlay, error) {
	var patches []patch
	for _, name := range names {
		more, known := reverts[name]
		if !known && name != "" {
			return nil, fmt.Errorf("-revert is %q: want identity, lease, vote, progress, election or snooze", name)
		}
		patches = append(patches, more...)
	}
	module, err := jobdtest.ModuleDir()
	if err != nil {
		return nil, err
	}
	files := jobdtest.Overlay{"internal/node/clock.go": clockSource, "internal/store/chaos.go": diskSource}
	for _, p := range append([]patch{diskPatch}, patches...) {
		if files[p.file] == "" {
			source, err := os.ReadFile(filepath.Join(module, p.file))
			if err != nil {
				return nil, err
			}
			files[p.file] = string(source)
		}
		if count := strings.Count(files[p.file], p.old); count != 1 {
			return nil, fmt.Errorf("cannot patch %s: it contains %q %d times, want once", p.file, p.old, count)
		}
		files[p.file] = strings.Replace(files[p.file], p.old, p.new, 1)
	}
	return files, nil
}
