package beanstalkd

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/proto/beanstalk"
)

// verb describes one beanstalkd command, such as peek or kick. It is an entry of the table
// variable.
type verb struct {
	class        carry.Class
	usesTube     bool  // the command acts on the tube that the connection selected with `use`
	validReplies words // the replies, such as FOUND, that are valid for the command
}

// table describes every command except `put`. It is read-only. A command has the retry class Replay
// (it may be resent) if it leaves the same state and gives the same reply whether it runs once or
// twice in a row. A reserve can also be resent after a lost connection, because the server has then
// released the job. So can `watch` and `ignore`, which affect only their connection.
var table = map[string]verb{
	"peek":                 {class: carry.Replay, validReplies: found},
	"peek-ready":           {class: carry.Replay, validReplies: found, usesTube: true},
	"peek-delayed":         {class: carry.Replay, validReplies: found, usesTube: true},
	"peek-buried":          {class: carry.Replay, validReplies: found, usesTube: true},
	"kick":                 {usesTube: true, validReplies: setOf(beanstalk.Kicked)},
	"kick-job":             {validReplies: setOf(beanstalk.Kicked, beanstalk.NotFound)},
	"pause-tube":           {validReplies: setOf(beanstalk.Paused, beanstalk.NotFound)},
	"stats":                {class: carry.Replay, validReplies: setOf(beanstalk.OK)},
	"stats-job":            {class: carry.Replay, validReplies: setOf(beanstalk.OK, beanstalk.NotFound)},
	"stats-tube":           {class: carry.Replay, validReplies: setOf(beanstalk.OK, beanstalk.NotFound)},
	"list-tubes":           {class: carry.Replay, validReplies: setOf(beanstalk.OK)},
	"list-tube-used":       {class: carry.Replay, validReplies: setOf(beanstalk.Using)},
	"list-tubes-watched":   {class: carry.Replay, validReplies: setOf(beanstalk.OK)},
	"reserve":              {class: carry.Replay, validReplies: reserved},
	"reserve-with-timeout": {class: carry.Replay, validReplies: reserved | setOf(beanstalk.TimedOut)},
	"reserve-job":          {class: carry.Replay, validReplies: setOf(beanstalk.Reserved, beanstalk.NotFound)},
	"delete":               {validReplies: setOf(beanstalk.Deleted, beanstalk.NotFound)},
	"release":              {validReplies: setOf(beanstalk.Released, beanstalk.Buried, beanstalk.NotFound)},
	"bury":                 {validReplies: setOf(beanstalk.Buried, beanstalk.NotFound)},
	"touch":                {validReplies: setOf(beanstalk.Touched, beanstalk.NotFound)},
	"use":                  {class: carry.Replay, validReplies: setOf(beanstalk.Using)},
	"watch":                {class: carry.Replay, validReplies: setOf(beanstalk.Watching)},
	"ignore":               {class: carry.Replay, validReplies: setOf(beanstalk.Watching, beanstalk.NotIgnored)},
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

// inTube returns a command that acts on the given tube without taking it as an argument: the
// connection must select the tube with `use` first.
func inTube(name, tube string, numbers ...uint64) *Cmd {
	c := newCmd(name, numbers...)
	c.tube = strings.Clone(tube) // the caller's string may alias a reused buffer
	return c
}

// ofTube returns a command that takes the tube name as an argument.
func ofTube(name, tube string, numbers ...uint64) *Cmd {
	c := inTube(name, tube)
	c.request, c.argErr = beanstalk.AppendTubeCommand(nil, name, tube, numbers...)
	return c
}

// Peek returns a command that reads a job without reserving it; see Cmd.Job. The command fails with
// ErrNotFound if no job has that id.
func Peek(id uint64) *Cmd { return newCmd("peek", id) }

// PeekReady returns a command that reads the next ready job of a tube. An empty tube means
// Options.Tube.
func PeekReady(tube string) *Cmd { return inTube("peek-ready", tube) }

// PeekDelayed returns a command that reads the delayed job of a tube that will become ready first.
func PeekDelayed(tube string) *Cmd { return inTube("peek-delayed", tube) }

// PeekBuried returns a command that reads the next buried job of a tube.
func PeekBuried(tube string) *Cmd { return inTube("peek-buried", tube) }

// Kick returns a command that makes at most bound jobs of a tube ready: buried jobs if there are
// any, otherwise delayed ones. Cmd.Count returns their number. The command's class is NoRetry.
func Kick(tube string, bound int) *Cmd {
	c := inTube("kick", tube, uint64(bound))
	if bound < 0 || bound > math.MaxInt32 {
		c.argErr = fmt.Errorf("beanstalkd: the bound of a kick is %d, it must be 0 to %d", bound, math.MaxInt32)
	}
	return c
}

// KickJob returns a command that makes a buried or delayed job ready. Its class is NoRetry, because
// a second run would not find the job.
func KickJob(id uint64) *Cmd { return newCmd("kick-job", id) }

// PauseTube returns a command that prevents the jobs of a tube from being reserved for d, rounded
// up to whole seconds. Its class is NoRetry, because a second run would prolong the pause.
func PauseTube(tube string, d time.Duration) *Cmd {
	n, err := seconds("the pause duration", d)
	c := ofTube("pause-tube", tube, n)
	c.argErr = errors.Join(c.argErr, err)
	return c
}

// ServerStats returns a command that reads the statistics of the server; see Cmd.Stats.
func ServerStats() *Cmd { return newCmd("stats") }

// StatsJob returns a command that reads the statistics of a job.
func StatsJob(id uint64) *Cmd { return newCmd("stats-job", id) }

// StatsTube returns a command that reads the statistics of a tube.
func StatsTube(tube string) *Cmd { return ofTube("stats-tube", tube) }

// ListTubes returns a command that lists all existing tubes; see Cmd.List.
func ListTubes() *Cmd { return newCmd("list-tubes") }

// ListTubeUsed returns a command that reads the name of the connection's current tube; see
// Cmd.Text.
func ListTubeUsed() *Cmd { return newCmd("list-tube-used") }

// ListTubesWatched returns a command that lists the tubes that the connection watches; see
// Cmd.List.
func ListTubesWatched() *Cmd { return newCmd("list-tubes-watched") }

// Delete returns a command that deletes an unreserved job. For a job that a Consumer has reserved,
// use [Job.Delete]. The command's class is NoRetry, because a server that restarted without a
// binlog may have reused the id for another job.
func Delete(id uint64) *Cmd { return newCmd("delete", id) }

// seconds converts d to whole seconds, rounded up. If d is out of the protocol's range, it returns
// an error. what names the value in that error.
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
