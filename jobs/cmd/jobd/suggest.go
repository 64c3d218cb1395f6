package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/jobs/internal/incurable"
	"github.com/fdengine/fullduplex/jobs/internal/text"
)

// guesses lists commands, each with the words that an operator may type in its place.
var guesses = []struct{ command, words string }{
	{"jobd member list", "status state health healthz ready ping check info cluster leader member members nodes peers"},
	{"jobd member remove ADDRESS", "remove leave"},
	{"jobd queue list", "queue queues stats top"},
	{"jobd queue pause QUEUE", "pause"},
	{"jobd queue resume QUEUE", "resume unpause"},
	{"jobd job list", "job jobs list ls ps"},
	{"jobd job submit PAYLOAD", "submit enqueue add put push"},
	{"jobd job get ID", "get show inspect"},
	{"jobd job wait ID", "wait result"},
	{"jobd job reschedule --delay DURATION ID", "reschedule postpone"},
	{"jobd job retry ID", "retry requeue"},
	{"jobd job cancel ID", "cancel delete rm purge"},
	{"jobd retention get", "retention"},
	{"jobd work -- COMMAND", "work worker workers"},
	{"jobd schedule FILE", "schedule scheduler cron crontab"},
	{"jobd api", "api http web ui dashboard"},
	{"jobd backup FILE", "backup snapshot dump export"},
	{"jobd recover DIR", "recover repair"},
	{"jobd --restore FILE DIR", "restore import"},
	{"jobd --version", "version"},
	{"jobd --help", "help usage"},
	{"jobd DIR", "start run serve server init"},
	{"kill PID", "stop shutdown"},
	{"kill -HUP PID", "reload"},
	{"systemctl restart jobd", "restart"},
}

// guessCommand returns the command that the user probably meant by word. It returns "" if nothing
// matches or word is a path.
func guessCommand(word string) string {
	if word != filepath.Base(word) {
		return ""
	}
	word = strings.ToLower(word)
	for _, matches := range []func(known string) bool{
		func(known string) bool { return known == word },
		func(known string) bool { return text.IsTypo(word, known) },
	} {
		for _, g := range guesses {
			if slices.ContainsFunc(strings.Fields(g.words), matches) {
				return g.command
			}
		}
	}
	return ""
}

// notDirectories are the words of guesses that ask about a running node, or act on one. It leaves out
// likely names of a directory, such as "jobs", and words such as "serve", which do ask for a node.
const notDirectories = "status health healthz ready ping check info stats top list ls ps version usage stop shutdown reload restart"

// refuseCommandWord returns an error if the node would create its directory under such a word.
func (f *flags) refuseCommandWord() error {
	isCommand := slices.Contains(strings.Fields(notDirectories), strings.ToLower(f.dir))
	if !isCommand {
		return nil
	}
	if info, err := os.Stat(f.dir); err == nil && info.IsDir() {
		return nil
	}

	err := fmt.Errorf("%q is not a command; try \"%s\", or write ./%s if you meant a directory", f.dir, guessCommand(f.dir), f.dir)
	return incurable.Mark(err)
}

// warnAtStartup prints a warning if the node is about to found a new cluster without peers, or if its
// directory looks like a mistyped command. A word such as "jobs" is a valid directory name, so neither
// case can be an error.
func (f *flags) warnAtStartup(to io.Writer) {
	_, err := os.Stat(filepath.Join(f.dir, "snapshots"))
	founds := len(f.peers) == 0 && f.restore == "" && f.nodes <= 0 && !isNodeDir(f.dir) && err != nil
	guess := guessCommand(f.dir)
	if founds {
		path, _ := filepath.Abs(f.dir)
		fmt.Fprintf(to, "\njobd: FOUNDING A NEW CLUSTER in %s, which holds no jobd data.\n", text.Terminal(path))
		fmt.Fprintln(to, "      To join an existing cluster instead, stop this node, empty the directory and use --peers.")
	}
	if guess != "" && len(f.peers) == 0 {
		fmt.Fprintf(to, "jobd: %q is not a command, so it is the data directory. Did you mean \"%s\"?\n", f.dir, guess)
		fmt.Fprintf(to, "      Stop this node with Ctrl-C. If you meant the directory, write ./%s.\n", text.Terminal(f.dir))
	}
	if founds {
		fmt.Fprintln(to)
	}
}

// usageError marks a command-line error as one that a restart cannot fix. For the root command, it
// also suggests the command that the user probably meant.
func usageError(c *cobra.Command, err error) error {
	if guess := guessCommand(c.Flags().Arg(0)); err != nil && guess != "" && !c.HasParent() {
		err = fmt.Errorf("%w\n%q is not a command; try \"%s\"", err, c.Flags().Arg(0), guess)
	}
	return incurable.Mark(err)
}
