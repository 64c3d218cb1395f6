// Package usage adds checks of the command line, and clearer errors, to a tree of cobra commands.
package usage

import (
	"fmt"

	"github.com/spf13/cobra"
)

// OnBadArgs adds the usage line to the errors of c and all its subcommands about positional
// arguments, which by themselves give only a count.
func OnBadArgs(c *cobra.Command) {
	if validate := c.Args; validate != nil {
		c.Args = func(c *cobra.Command, args []string) error {
			if err := validate(c, args); err != nil {
				return fmt.Errorf("%w; usage: %s (see %s -h)", err, c.UseLine(), c.CommandPath())
			}
			return nil
		}
	}
	for _, sub := range c.Commands() {
		OnBadArgs(sub)
	}
}
