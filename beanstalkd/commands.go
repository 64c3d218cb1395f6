package beanstalkd

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/proto/beanstalk"
)

// verb is what the table knows about a command.
type verb struct {
	class carry.Class
	tubed bool  // acts on the tube in use
	can   words // it may be answered with
}

// table has all commands but `put`. Replay means: run twice in a row it leaves the same and
// gives the same reply as run once. A reserve may be sent again when its connection is lost, since the
// job went back with it; so may watch and ignore. The table is never written.
var table = map[string]verb{
	"peek":                 {class: carry.Replay, can: found},
	"peek-ready":           {class: carry.Replay, can: found, tubed: true},
	"peek-delayed":         {class: carry.Replay, can: found, tubed: true},
	"peek-buried":          {class: carry.Replay, can: found, tubed: true},
	"kick":                 {tubed: true, can: setOf(beanstalk.Kicked)},
	"kick-job":             {can: setOf(beanstalk.Kicked, beanstalk.NotFound)},
	"pause-tube":           {can: setOf(beanstalk.Paused, beanstalk.NotFound)},
	"stats":                {class: carry.Replay, can: setOf(beanstalk.OK)},
	"stats-job":            {class: carry.Replay, can: setOf(beanstalk.OK, beanstalk.NotFound)},
	"stats-tube":           {class: carry.Replay, can: setOf(beanstalk.OK, beanstalk.NotFound)},
	"list-tubes":           {class: carry.Replay, can: setOf(beanstalk.OK)},
	"list-tube-used":       {class: carry.Replay, can: setOf(beanstalk.Using)},
	"list-tubes-watched":   {class: carry.Replay, can: setOf(beanstalk.OK)},
	"reserve":              {class: carry.Replay, can: reserved},
	"reserve-with-timeout": {class: carry.Replay, can: reserved | setOf(beanstalk.TimedOut)},
	"reserve-job":          {class: carry.Replay, can: setOf(beanstalk.Reserved, beanstalk.NotFound)},
	"delete":               {can: setOf(beanstalk.Deleted, beanstalk.NotFound)},
	"release":              {can: setOf(beanstalk.Released, beanstalk.Buried, beanstalk.NotFound)},
	"bury":                 {can: setOf(beanstalk.Buried, beanstalk.NotFound)},
	"touch":                {can: setOf(beanstalk.Touched, beanstalk.NotFound)},
	"use":                  {class: carry.Replay, can: setOf(beanstalk.Using)},
	"watch":                {class: carry.Replay, can: setOf(beanstalk.Watching)},
	"ignore":               {class: carry.Replay, can: setOf(beanstalk.Watching, beanstalk.NotIgnored)},
}

var (
	found    = setOf(beanstalk.Found, beanstalk.NotFound)
	reserved = setOf(beanstalk.Reserved, beanstalk.DeadlineSoon)
	inserted = setOf(beanstalk.Inserted, beanstalk.Buried, beanstalk.JobTooBig, beanstalk.ExpectedCRLF)
)

func newCmd(name string, numbers ...uint64) *Cmd {
	v := table[name]
	return &Cmd{Class: v.class, verb: v, name: name, request: beanstalk.AppendCommand(nil, name, numbers...)}
}

// inTube makes a command that acts on the tube in use, which is to be that one.
func inTube(name, tube string, numbers ...uint64) *Cmd {
	c := newCmd(name, numbers...)
	c.tube = tube
	return c
}

// ofTube makes a command that names a tube itself.
func ofTube(name, tube string, numbers ...uint64) *Cmd {
	c := inTube(name, tube)
	c.request, c.bad = beanstalk.AppendTubeCommand(nil, name, tube, numbers...)
	return c
}

// Peek shows a job; see Cmd.Job. ErrNotFound when there is none of that id.
func Peek(id uint64) *Cmd { return newCmd("peek", id) }

// PeekReady shows the next ready job of a tube, empty for the client's.
func PeekReady(tube string) *Cmd { return inTube("peek-ready", tube) }

// PeekDelayed shows the delayed job of a tube that becomes ready first.
func PeekDelayed(tube string) *Cmd { return inTube("peek-delayed", tube) }

// PeekBuried shows the next buried job of a tube.
func PeekBuried(tube string) *Cmd { return inTube("peek-buried", tube) }

// Kick makes at most bound jobs of a tube ready, buried ones or else delayed ones; see Cmd.Count.
// NoRetry.
func Kick(tube string, bound int) *Cmd {
	c := inTube("kick", tube, uint64(bound))
	if bound < 0 || bound > math.MaxInt32 {
		c.bad = fmt.Errorf("beanstalkd: the bound of a kick is %d, it must be 0 to %d", bound, math.MaxInt32)
	}
	return c
}

// KickJob makes a buried or delayed job ready. NoRetry, because a second run does not find it.
func KickJob(id uint64) *Cmd { return newCmd("kick-job", id) }

// PauseTube lets no job of a tube be reserved for d, in whole seconds, rounded up. NoRetry, because a
// second run prolongs it.
func PauseTube(tube string, d time.Duration) *Cmd {
	n, err := seconds("the pause duration", d)
	c := ofTube("pause-tube", tube, n)
	c.bad = errors.Join(c.bad, err)
	return c
}

// ServerStats asks for the statistics of the server; see Cmd.Stats.
func ServerStats() *Cmd { return newCmd("stats") }

// StatsJob asks for the statistics of a job.
func StatsJob(id uint64) *Cmd { return newCmd("stats-job", id) }

// StatsTube asks for the statistics of a tube.
func StatsTube(tube string) *Cmd { return ofTube("stats-tube", tube) }

// ListTubes asks which tubes there are; see Cmd.List.
func ListTubes() *Cmd { return newCmd("list-tubes") }

// ListTubeUsed asks which tube the connection uses; see Cmd.Text.
func ListTubeUsed() *Cmd { return newCmd("list-tube-used") }

// ListTubesWatched asks which tubes the connection watches; see Cmd.List.
func ListTubesWatched() *Cmd { return newCmd("list-tubes-watched") }

// Delete removes a job that nobody has reserved. One that a Consumer has reserved is deleted by its
// Job. NoRetry: a server started again without binlog may have given the id to another job.
func Delete(id uint64) *Cmd { return newCmd("delete", id) }

// seconds is d in the unit of the protocol, rounded up.
func seconds(what string, d time.Duration) (uint64, error) {
	n := int64(d / time.Second)
	if d%time.Second > 0 {
		n++
	}
	if d < 0 || n > math.MaxUint32 {
		return 0, fmt.Errorf("beanstalkd: %s is %v, it must be 0 to %d s", what, d, uint32(math.MaxUint32))
	}
	return uint64(n), nil
}
