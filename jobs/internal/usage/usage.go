// Package usage adds the usage line to cobra's errors about positional arguments, which by
// themselves give only a count.
package usage

import (
	"fmt"

	"github.com/spf13/cobra"
)

// OnBadArgs wraps the argument validators of c and of all its subcommands.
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
