package target

import (
	"context"
	"strconv"
	"strings"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// This file finds the jobs of another load among those that a resumed run reads back. A file of the same name
// gives its lines the same ids.

// ReadOthers tells doubts which jobs of t may be another load's: those behind the newest one that a stream or
// tube has acknowledged to earlier runs, and all those of a target that may have lost the jobs of these runs.
func ReadOthers(ctx context.Context, t Target, past *state.Past, doubts *submit.Doubts) error {
	members := []Target{t}
	switch t := t.(type) {
	case *spread:
		members = t.ts
	case *failover:
		members = t.ts
	}

	for _, member := range members {
		err := readLater(ctx, member, past.Newest(member.Parts()[0].Name), doubts)
		if err == nil && mayHaveLostAll(member, past) {
			err = member.ReadBack(ctx, func(id, _, _ []byte) { doubts.FoundAfterLoss(id) })
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// readLater passes the jobs behind newest to doubts. The jobs of a list have no lasting places.
func readLater(ctx context.Context, t Target, newest state.Newest, doubts *submit.Doubts) error {
	if newest.Line == 0 {
		return nil
	}

	found := func(id, queue, payload []byte) { doubts.FoundLater(newest.Line, id, queue, payload) }
	switch t := t.(type) {
	case *server:
		return t.readStream(ctx, newest.Place, found)
	case *tube:
		return t.readAfter(ctx, t.markOf(newest.Place), found)
	}
	return nil
}

// mayHaveLostAll reports whether t may have lost the jobs that are in doubt. Redis has an epoch only for a run with
// lanes, and those settle the jobs that have survived a restart or a failover.
func mayHaveLostAll(t Target, past *state.Past) bool {
	now := t.Parts()[0]
	was, newest := past.Place(now.Name).Epoch, past.Newest(now.Name)
	if _, isTube := t.(*tube); isTube && newest.Line > 0 {
		_, was, _ = strings.Cut(newest.Place, "@")
	}

	if was != "" && now.Epoch != "" {
		return was != now.Epoch
	}
	return newest.Line == 0 && past.Lost.Count() > 0
}

// readEpoch returns the id of the server's replication history and its number of flushes, or "" if it hides them.
func (t *server) readEpoch(ctx context.Context) string {
	fields := fieldsOf(t.readInfo(ctx, "all"))
	epoch := fields["master_replid"]
	if epoch == "" {
		return ""
	}

	for _, command := range []string{"flushall", "flushdb"} {
		calls, _, _ := strings.Cut(fields["cmdstat_"+command], ",")
		epoch += "," + strings.TrimPrefix(calls, "calls=")
	}
	return epoch
}

// appendTubePlace appends the place of a job in a tube. Without a binlog, each process counts its ids anew.
func appendTubePlace(b []byte, id uint64, process string) []byte {
	return append(append(strconv.AppendUint(b, id, 10), '@'), process...)
}

// markOf returns the id after which the jobs of t are later than place.
func (t *tube) markOf(place string) string {
	id, process, _ := strings.Cut(place, "@")
	if process != t.process {
		return t.mark
	}
	return id
}
