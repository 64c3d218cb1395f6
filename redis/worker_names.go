package redis

import (
	"cmp"
	"context"
	"crypto/rand"
	"log/slog"
	mathrand "math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/proto/resp"
)

// This file keeps the names of stopped workers from piling up in a group. The server walks all of a
// group's names for the XPENDING summary with which each scan begins.

const (
	randomSuffixLength = 8

	// A name counts as idle after idleTTRs. A worker renews its own every renewTTRs, and may miss once.
	idleTTRs  = 10
	renewTTRs = 4
	// maxNameTTR keeps those multiples from overflowing.
	maxNameTTR = 10 * 365 * 24 * time.Hour

	// namesPerScript keeps a script to about a millisecond.
	namesPerScript = 200
	// firstRound is how many names are removed before the group is listed again. Each further round is
	// roundGrowth times as large.
	firstRound  = 2000
	roundGrowth = 4
	// pausePerName is what each name beyond firstRound adds to the longest pause before the first listing.
	// It is about a thousand times as long as the server takes to list a name.
	pausePerName = 500 * time.Microsecond

	// listWait is how long a starting worker waits for the first listing, so that its reads can reuse
	// that connection. removalWait is how long a stopping worker waits for the removal.
	listWait    = 250 * time.Millisecond
	removalWait = time.Second
)

func randomName() string {
	host, _ := os.Hostname() // the suffix alone makes the name unique
	return cmp.Or(host, "worker") + "-" + rand.Text()[:randomSuffixLength]
}

// isRandomName reports whether randomName can return name on some host.
func isRandomName(name string) bool {
	dash := len(name) - randomSuffixLength - 1
	return dash > 0 && name[dash] == '-' && strings.Trim(name[dash+1:], "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567") == ""
}

// nameKeeper works beside a worker with a random name. It removes the idle names of stopped workers
// once, and keeps the worker's own name from looking idle. No failure of it affects the worker.
type nameKeeper struct {
	client  *Client
	options StreamOptions

	stopRenewing, stopRemoving context.CancelFunc
	running                    sync.WaitGroup
}

// startNameKeeper returns once the group has been listed or found to be large, or after listWait.
func startNameKeeper(ctx context.Context, client *Client, consumer *StreamConsumer, o StreamOptions) *nameKeeper {
	o.TTR = min(o.TTR, maxNameTTR)
	renewing, stopRenewing := context.WithCancel(ctx)
	removing, stopRemoving := context.WithCancel(context.WithoutCancel(ctx))
	k := &nameKeeper{client: client, options: o, stopRenewing: stopRenewing, stopRemoving: stopRemoving}
	if ctx.Err() != nil {
		return k
	}

	listing, listed := context.WithTimeout(ctx, listWait)
	k.running.Go(func() { k.renew(renewing) })
	k.running.Go(func() {
		defer listed()
		if err := k.removeIdle(renewing, removing, listed); err != nil {
			consumer.log(slog.LevelDebug, "cannot remove the names of stopped workers", "error", err)
		}
	})

	<-listing.Done()
	return k
}

// stop waits for the keeper's goroutines. Names that are already listed get removalWait to be removed.
func (k *nameKeeper) stop() {
	k.stopRenewing()
	late := time.AfterFunc(removalWait, k.stopRemoving)
	k.running.Wait()

	late.Stop()
	k.stopRemoving()
}

// renew resets the idle time of the worker's name until ctx is done. Before Redis 7.2, a read that
// finds no new entry does not. This read of the name's pending entries starts after every real id.
func (k *nameKeeper) renew(ctx context.Context) {
	const afterAll = "18446744073709551615-18446744073709551613"
	o := k.options
	ticker := time.NewTicker(renewTTRs * o.TTR)
	defer ticker.Stop()

	for {
		select {
		case <-ticker.C:
			// If the name is removed all the same, the worker's next job creates it again.
			_ = k.client.Do(ctx, XReadGroup(o.Group, o.Name, o.Stream, afterAll, 1, 0).FailFast())
		case <-ctx.Done():
			return
		}
	}
}

// removeIdle removes the idle names in rounds, and calls listed once the worker may start. Each round
// takes a random sample of a fresh listing, so that workers that list together share the work. The steps
// up to the first listing end with starting, and all later ones with ctx.
func (k *nameKeeper) removeIdle(starting, ctx context.Context, listed func()) error {
	allowed, err := k.mayRemove(starting)
	if !allowed {
		return err
	}
	if err := k.pauseInLargeGroup(starting, listed); err != nil {
		return err
	}
	names, err := k.listIdle(starting)
	listed()

	for round := firstRound; err == nil; round *= roundGrowth {
		if len(names) <= round {
			return k.remove(ctx, names)
		}

		mathrand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
		if err := k.remove(ctx, names[:round]); err != nil {
			return err
		}
		names, err = k.listIdle(ctx)
	}
	return err
}

// pauseInLargeGroup waits for a random time that grows with the number of names, and calls pausing before it
// does. The server holds each listing in memory, so those of a whole fleet could make it evict keys. With
// the pause, the first few workers remove the names, and the others list what is left.
func (k *nameKeeper) pauseInLargeGroup(ctx context.Context, pausing func()) error {
	groups, err := k.client.With(CallOptions{FailFast: true}).XInfoGroups(WithPrimary(ctx), k.options.Stream)
	i := slices.IndexFunc(groups, func(g XInfoGroup) bool { return g.Name == k.options.Group })
	if i < 0 || groups[i].Consumers <= firstRound {
		return err
	}

	pausing()
	select {
	case <-time.After(time.Duration(mathrand.Int64N(groups[i].Consumers-firstRound)) * pausePerName):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// checkNameRights replies "no" if the user may not list and remove names, or the group does not exist
// yet. Asking leaves no entry in ACL LOG, unlike trying. It replies "unknown" if the server cannot be
// asked, as before Redis 7.0.
var checkNameRights = NewScript(`local stream, group, may = KEYS[1], ARGV[1], redis.acl_check_cmd
if may and not (may('XINFO', 'GROUPS', stream) and may('XINFO', 'CONSUMERS', stream, group)) then return 'no' end
if may and not may('XGROUP', 'DELCONSUMER', stream, group, '') then return 'no' end
if redis.pcall('XPENDING', stream, group, '-', '+', 1).err then return 'no' end
return may and 'yes' or 'unknown'`).AllowReplay()

func (k *nameKeeper) mayRemove(ctx context.Context) (bool, error) {
	check := checkNameRights.Eval([]string{k.options.Stream}, k.options.Group).FailFast()
	if err := k.client.Do(ctx, check); err != nil {
		return false, err
	}

	answer, err := check.Text()
	if answer == "unknown" {
		return k.isDefaultUser(ctx)
	}
	return answer == "yes", err
}

// isDefaultUser reports whether the client is known to log in as the default user, which has all
// rights unless an operator has taken them away.
func (k *nameKeeper) isDefaultUser(ctx context.Context) (bool, error) {
	o := &k.client.sharedCore().options
	if o.Credentials == nil {
		return o.Login == nil, nil
	}

	var user string
	err := panics.Catch("Credentials", func() (err error) {
		user, _, err = o.Credentials(ctx)
		return err
	})
	return err == nil && cmp.Or(user, "default") == "default", err
}

// listIdle returns the random names that hold no job and have been idle for idleTTRs. The reply can
// have megabytes, so it takes a dedicated connection. Those lead to the primary, which alone knows the
// idle times. A script would block the server many times as long.
func (k *nameKeeper) listIdle(ctx context.Context) (names []string, _ error) {
	o := k.options
	list := NewCmd("XINFO", "CONSUMERS", o.Stream, o.Group).WithClass(carry.NoRetry).FailFast()
	if err := k.client.Blocking(ctx, list); err != nil {
		return nil, err
	}
	consumers, err := As(list, func(r *resp.Reader) ([]XInfoConsumer, error) {
		d := decoder{r: *r}
		consumers := d.xInfoConsumers()
		return consumers, d.err
	})
	if err != nil {
		return nil, err
	}

	for _, c := range consumers {
		if c.Pending == 0 && c.Idle > idleTTRs*o.TTR && isRandomName(c.Name) {
			names = append(names, c.Name)
		}
	}
	return names, nil
}

// removeEmptyNames removes those of the names after ARGV[1] that hold no job. The check must be atomic,
// because XGROUP DELCONSUMER drops a name's pending jobs.
var removeEmptyNames = NewScript(workerPrelude + `for i = 2, #ARGV do
	if #redis.call('XPENDING', KEYS[1], ARGV[1], '-', '+', 1, ARGV[i]) == 0 then
		redis.call('XGROUP', 'DELCONSUMER', KEYS[1], ARGV[1], ARGV[i])
	end
end
return 0`).AllowReplay()

func (k *nameKeeper) remove(ctx context.Context, names []string) error {
	for some := range slices.Chunk(names, namesPerScript) {
		cmd := removeEmptyNames.Eval([]string{k.options.Stream}, k.options.Group)
		for _, name := range some {
			cmd.Arg(name)
		}
		if err := k.client.Do(ctx, cmd.FailFast()); err != nil {
			return err
		}
	}
	return nil
}
