package redis

import (
	"context"

	"github.com/fdengine/fullduplex/fdengine"
)

// cursorCommand returns cmd if it is a SCAN, HSCAN, SSCAN or ZSCAN, and otherwise nil.
func cursorCommand(cmd fdengine.Command) *Cmd {
	c, ok := cmd.(*Cmd)
	// Every Do passes here. Nearly all commands are ruled out by one letter of "$4\r\nSCAN" or
	// "$5\r\nHSCAN".
	if !ok || c == nil || len(c.args.enc) < 9 || c.args.enc[5]|0x20 != 'c' && c.args.enc[6]|0x20 != 'c' {
		return nil
	}
	name := c.args.bytes(0)
	if isWord(name, "SCAN") || isWord(name, "HSCAN") || isWord(name, "SSCAN") || isWord(name, "ZSCAN") {
		return c
	}
	return nil
}

// scan is Do for a command with a cursor.
func (c *Client) scan(ctx context.Context, cmd *Cmd) error {
	if c.router != nil {
		return c.router.do(ctx, cmd)
	}
	return c.engine.Do(ctx, cmd)
}
