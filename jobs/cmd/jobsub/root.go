package main

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/internal/redact"
	"github.com/fdengine/fullduplex/internal/version"
	"github.com/fdengine/fullduplex/jobs/internal/usage"
)

// run executes one command line and returns its exit code.
func run(args []string, s std) int {
	code := exitDone
	out := &sink{w: s.out}
	s.out, s.err = out, serialized(s.err)
	root := &cobra.Command{
		Use:           "jobsub",
		Short:         "Submit jobs in bulk to jobd, Redis or beanstalkd",
		Long:          rootHelp,
		Version:       version.String(),
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.AddCommand(submitCommand(s, &code), demoCommand(s, &code), benchCommand(s, &code), listCommand(s))
	usage.OnBadArgs(root)
	usage.RefuseRepeats(root)
	root.PersistentPreRun = func(c *cobra.Command, args []string) {
		if c.Name() == "help" { // it prints an unknown topic itself
			redact.Arguments(args)
		}
	}
	root.SetArgs(args)
	root.SetOut(s.out)
	root.SetErr(s.err)
	err := root.Execute()
	if err == nil && out.err != nil {
		err = fmt.Errorf("standard output: %w", out.err)
	}
	if err != nil {
		s.say("%s", errorText(err))
		return max(code, exitFailed)
	}
	return code
}

// errorText returns the text of a command's error, which may quote a misplaced URL, without credentials.
func errorText(err error) string { return redact.Credentials(err.Error(), os.Args) }
