package config

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/fdengine/fullduplex/cluster/policy"
)

// Tool is a program, and what its failures mean.
type Tool struct {
	Command string `toml:"command"` // default: the name of the tool
	// Silent says that it may work for long before it shows anything, so that silence is no sign that it does not start.
	Silent   bool   `toml:"silent"`
	Failures []Rule `toml:"failures"` // the first that fits counts
}

// Rule recognises a failure by its exit code, by what the tool said last on standard error, or by both.
type Rule struct {
	Exit   *int   `toml:"exit"`   // nil: any, also the end by a signal
	Stderr string `toml:"stderr"` // a regular expression of Go; lines end with \n
	Reason string `toml:"reason"`

	pattern *regexp.Regexp
	reason  policy.Reason
}

// compile returns all that is wrong with the rules, joined.
func (t *Tool) compile() error {
	var faults []error
	for i := range t.Failures {
		r := &t.Failures[i]
		var err, bad error
		r.reason, err = policy.ParseReason(r.Reason)
		r.pattern, bad = regexp.Compile(r.Stderr)
		if r.Exit == nil && r.Stderr == "" {
			bad = errors.New("no condition: set exit, stderr or both")
		} else if r.Exit != nil && (*r.Exit < 1 || *r.Exit > 255) {
			bad = errors.Join(bad, fmt.Errorf("exit is %d: want 1 to 255", *r.Exit))
		}
		if err = errors.Join(err, bad); err != nil {
			faults = append(faults, fmt.Errorf("failure rule %d: %w", i+1, err))
		}
	}
	return errors.Join(faults...)
}

// Recognise returns what a failure is by the rules, Unclassified when none fits. exit is -1 for the end by a signal,
// stderr the last that the tool wrote to standard error.
func (t *Tool) Recognise(exit int, stderr []byte) policy.Reason {
	stderr = bytes.ReplaceAll(stderr, []byte("\r\n"), []byte("\n")) // a terminal's line ends
	for _, r := range t.Failures {
		if (r.Exit == nil || *r.Exit == exit) && r.pattern.Match(stderr) {
			return r.reason
		}
	}
	return policy.Unclassified
}

// over returns t with what it leaves open taken from known. Its own rules come first.
func (t *Tool) over(known *Tool) *Tool {
	return &Tool{Command: t.Command, Silent: t.Silent || known.Silent, Failures: slices.Concat(t.Failures, known.Failures)}
}

// builtin are the tools that need no configuration.
func builtin() map[string]*Tool {
	exit := func(code int, stderr string, r policy.Reason) Rule {
		return Rule{Exit: &code, Stderr: stderr, Reason: r.String()}
	}
	return map[string]*Tool{
		// Exit codes as in its manual. Only what certainly happened before the server could do anything counts as
		// recoverable, since a request may be one that must not be made twice: so neither 52, 55 and 56 nor a timeout of
		// the whole transfer. An HTTP status is a failure with --fail alone, and told only without --silent, or with
		// --show-error.
		"curl": {Silent: true, Failures: []Rule{
			exit(2, "", policy.InvalidCLIUsage),
			exit(3, "", policy.InvalidRequest),
			exit(6, "", policy.UpstreamUnreachable), // cannot resolve the host
			exit(7, "", policy.UpstreamUnreachable), // cannot connect
			exit(28, `Connection time|Failed to connect|Resolving timed out`, policy.UpstreamUnreachable),
			exit(22, `error: 429\b`, policy.RateLimited),
			exit(22, `error: 503\b`, policy.NotAccepting),
			exit(22, `error: 40[13]\b`, policy.AuthPermanentlyUnusable),
			exit(22, `error: 4\d\d\b`, policy.InvalidRequest),
			exit(22, `error: 5\d\d\b`, policy.TaskFailed),
		}},
	}
}
