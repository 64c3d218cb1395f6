//go:build unix

// Command fleet runs a tool with one of several models that can stand in for one another. The next one is tried when
// the tool failed in a way that is recognised as one that another model may not have, and not otherwise.
//
//	fleet lb POOL -- ARGS...   run the pool's tool, with the model after the one that succeeded last
//	fleet pools                show the pools, and whose turn it is
//	fleet check                say what is wrong with the configuration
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

	"github.com/fdengine/fullduplex/fleet/config"
	"github.com/fdengine/fullduplex/internal/version"
)

const (
	exitDone        = 0
	exitFailed      = 1
	exitInterrupted = 130
)

func main() { os.Exit(run(os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) }

const rootHelp = `fleet runs a tool with one of several models that can stand in for one another. The next one is tried when the tool
failed in a way that is recognised as one that another model may not have, and not otherwise.

Models, the tools that talk to them and pools of models are in a configuration file: see README.md.`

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
			err = fmt.Errorf("%w: write one, as README.md shows, or name another with --config", err)
		}
		return conf, err
	}
	code := exitDone
	root.AddCommand(lbCommand(load, &code, in, out, errs), poolsCommand(load), checkCommand(load))
	root.SetArgs(args)
	root.SetOut(out)
	root.SetErr(errs)
	if err := root.Execute(); err != nil {
		say(errs, "fleet: ", err)
		return exitFailed
	}
	return code
}

func checkCommand(load func() (*config.Config, error)) *cobra.Command {
	return &cobra.Command{
		Use: "check", Short: "Say what is wrong with the configuration", Args: cobra.NoArgs,
		Long: "Say what is wrong with the configuration, or that each model of each pool can be started. Nothing is started.",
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
		Use: "pools", Short: "Show the pools, each with its models from the next one on", Args: cobra.NoArgs,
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

// show writes one pool. It is shown whether or not its models can be started: that is for check.
func show(out, errs io.Writer, conf *config.Config, name string) error {
	members := conf.Pools[name]
	first := firstOf(errs, name, members)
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
