package redis

import (
	"log/slog"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

// conflict returns why c should not share a connection. Unlike Cmd.check, it includes the conflicts that
// the client tolerates; see command.Unreported.
func (c *Cmd) conflict() command.Conflict { return c.tableEntry().ConflictOf(&c.args) }

func (c *Cmd) leavesUnreportedState() bool {
	return unknown(c) && c.conflict() == command.ChangesState
}

// warnOfConflict logs a warning if cmd needs a dedicated connection.
func (c *core) warnOfConflict(cmd fdengine.Command) {
	switch v := cmd.(type) {
	case *Cmd:
		if unknown(v) {
			c.warnOnce(v)
		}
	case *Tx: // a command does not block inside a transaction
		for _, member := range v.cmds {
			if member.leavesUnreportedState() {
				c.warnOnce(member)
			}
		}
	}
}

func (c *core) warnOnce(cmd *Cmd) {
	if u := cmd.entry.Unreported(&cmd.args); u != nil && c.catalog.FirstWarning(u) {
		why, instead := u.Explain()
		c.options.Engine.Logger.Log(slog.LevelWarn, "a command needs a connection of its own, since it "+why+"; "+instead, "command", u.Name)
	}
}
