//go:build unix

// Command fleet runs a command-line tool against a pool of interchangeable models (servers, accounts
// or API keys), with round-robin selection and failover.
//
//	fleet lb POOL -- ARGS...   run the tool of the pool's next model
//	fleet pools                list the pools, each starting with its next model
//	fleet check                validate the configuration
//
// Exit codes: 0 the tool succeeded; 130 the user interrupted it; 1 anything else.
package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/fleet/internal/config"
	"github.com/fdengine/fullduplex/internal/redact"
	"github.com/fdengine/fullduplex/internal/version"
)

const (
	exitDone        = 0
	exitFailed      = 1
	exitInterrupted = 130
)

func main() { os.Exit(run(os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) }

const rootHelp = `fleet runs a command-line tool against a pool of interchangeable models (servers,
accounts or API keys), with round-robin selection and failover.

Define pools and models in a TOML configuration file:

  [pools]
  web = ["a", "b"]

  [models]
  a = { tool = "curl", args = ["http://127.0.0.1:8001/"] }
  b = { tool = "curl", args = ["http://127.0.0.1:8002/"] }

Tools other than curl also need a [tools.NAME] table; see fleet/README.md.

Exit codes: 0 success, 130 interrupted, 1 any other failure.`

// run executes one command line and returns its exit code.
func run(args []string, in, out, errs *os.File) int {
	var file string
	root := &cobra.Command{
		Use: "fleet", Short: "Run a tool with one of several models", Long: rootHelp,
		Version: version.String(), SilenceUsage: true, SilenceErrors: true,
	}
	standard := ""
	if dir, err := os.UserConfigDir(); err == nil {
		standard = filepath.Join(dir, "fleet.toml")
	}
	root.PersistentFlags().StringVar(&file, "config", standard, "configuration `FILE`")
	load := func() (*config.Config, error) {
		conf, err := config.Load(file)
		if errors.Is(err, fs.ErrNotExist) {
			err = fmt.Errorf("%w: create it (fleet --help has an example) or use --config FILE", err)
		}
		return conf, err
	}
	code := exitDone
	root.AddCommand(lbCommand(load, &code, in, out, errs), poolsCommand(load), checkCommand(load))
	root.PersistentPreRun = func(c *cobra.Command, args []string) {
		if c.Name() == "help" { // it prints an unknown topic itself
			redact.Arguments(args)
		}
	}
	root.SetArgs(args)
	root.SetOut(out)
	root.SetErr(errs)
	if err := root.Execute(); err != nil {
		printPrefixed(errs, "fleet: ", err)
		return exitFailed
	}
	return code
}

func checkCommand(load func() (*config.Config, error)) *cobra.Command {
	return &cobra.Command{
		Use: "check", Short: "Validate the configuration", Args: cobra.NoArgs,
		Long: "Validate the configuration and check that each model's command and directory exist.\nNo tool is started.",
		RunE: func(c *cobra.Command, _ []string) error {
			conf, err := load()
			if err != nil {
				return err
			}
			if err := conf.Check(); err != nil {
				return err
			}
			_, err = fmt.Fprintf(c.OutOrStdout(), "all is well: %d pools, %d models\n", len(conf.Pools), len(conf.Models))
			return err
		},
	}
}

func poolsCommand(load func() (*config.Config, error)) *cobra.Command {
	return &cobra.Command{
		Use: "pools", Short: "List the pools, each starting with its next model", Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			conf, err := load()
			if err != nil {
				return err
			}
			for _, name := range conf.Names() {
				if err := show(c.OutOrStdout(), c.ErrOrStderr(), conf, name); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

// show prints the members of the named pool, starting with the one that "fleet lb" would try next.
// It does not check whether they can be started; "fleet check" does that.
func show(out, errs io.Writer, conf *config.Config, name string) error {
	members := conf.Pools[name]
	first := firstMember(errs, name, members)
	_, err := fmt.Fprintf(out, "%s:", name)
	for i := range members {
		member, tool := members[(first+i)%len(members)], "?"
		if m := conf.Models[member]; m != nil {
			tool = m.Tool
		}
		if err == nil {
			_, err = fmt.Fprintf(out, " %s:%s", tool, member)
		}
	}
	if err == nil {
		_, err = fmt.Fprintln(out)
	}
	return err
}
