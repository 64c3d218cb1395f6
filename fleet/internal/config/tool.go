package config

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/fdengine/fullduplex/cluster/policy"
)

// Tool is a program, with the rules that classify its failures.
type Tool struct {
	Command string `toml:"command"` // default: the name of the tool
	// Silent says whether the tool may work without printing anything. If it is false, a tool that
	// prints nothing in its first 3 s is killed. No default suits every tool, so it is required.
	Silent   *bool  `toml:"silent"`
	Failures []Rule `toml:"failures"` // rules that classify a failed run; the first match applies
}

// Rule recognises a failure by its exit code and the end of its output. Every condition that is set
// must hold.
type Rule struct {
	Exit   *int   `toml:"exit"`   // nil matches any exit code, and also death by a signal
	Stderr string `toml:"stderr"` // Go regular expression; lines of output end with \n
	Reason string `toml:"reason"`
	Stdout string `toml:"stdout"` // like Stderr, a regular expression, but matched against standard output

	stdout, stderr *regexp.Regexp
	reason         policy.Reason
}

// compile compiles the failure rules and returns all errors, joined.
func (t *Tool) compile() error {
	var faults []error
	for i := range t.Failures {
		for _, err := range t.Failures[i].compile() {
			faults = append(faults, fmt.Errorf("failure rule %d: %w", i+1, err))
		}
	}
	return errors.Join(faults...)
}

func (r *Rule) compile() (faults []error) {
	var err error
	if r.stdout, err = regexp.Compile(r.Stdout); err != nil {
		faults = append(faults, fmt.Errorf("stdout: %w", err))
	}
	if r.stderr, err = regexp.Compile(r.Stderr); err != nil {
		faults = append(faults, fmt.Errorf("stderr: %w", err))
	}
	if r.reason, err = policy.ParseReason(r.Reason); err != nil {
		faults = append(faults, fmt.Errorf("reason: %w", err))
	}
	if r.Exit == nil && r.Stderr == "" && r.Stdout == "" {
		faults = append(faults, errors.New("no condition: set exit, stderr or both, or stdout"))
	} else if r.Exit != nil && (*r.Exit < 1 || *r.Exit > 255) {
		faults = append(faults, fmt.Errorf("exit is %d: want 1 to 255", *r.Exit))
	}
	return faults
}

// Recognise returns the reason of the first rule that matches a failure, or Unclassified. exit
// is -1 if a signal ended the tool. stdout and stderr are the last bytes that it wrote to each.
func (t *Tool) Recognise(exit int, stdout, stderr []byte) policy.Reason {
	stdout, stderr = plainLines(stdout), plainLines(stderr)
	for _, r := range t.Failures {
		if (r.Exit == nil || *r.Exit == exit) && r.stdout.Match(stdout) && r.stderr.Match(stderr) {
			return r.reason
		}
	}
	return policy.Unclassified
}

// plainLines converts a terminal's CRLF line endings to LF.
func plainLines(b []byte) []byte { return bytes.ReplaceAll(b, []byte("\r\n"), []byte("\n")) }

// mergedWith merges t with the given built-in definition of the same tool, and returns the result.
// t's rules take precedence.
func (t *Tool) mergedWith(known *Tool) *Tool {
	return &Tool{Command: t.Command, Silent: known.Silent, Failures: slices.Concat(t.Failures, known.Failures)}
}

// builtin returns the tools that need no configuration.
func builtin() map[string]*Tool {
	exit := func(code int, stderr string, r policy.Reason) Rule {
		return Rule{Exit: &code, Stderr: stderr, Reason: r.String()}
	}
	// The exit codes come from curl's manual. A request may be unsafe to repeat, so a failure is
	// failover-safe only if the server cannot have acted on it. That excludes a lost connection and
	// a timeout of the whole transfer. A local mistake, such as an unreadable CA file, is terminal.
	rules := []Rule{
		exit(2, "", policy.InvalidCLIUsage),
		exit(3, "", policy.InvalidRequest),
		exit(5, "", policy.UpstreamUnreachable),   // cannot resolve the proxy
		exit(6, "", policy.UpstreamUnreachable),   // cannot resolve the host
		exit(7, "", policy.UpstreamUnreachable),   // cannot connect
		exit(35, "", policy.UpstreamUnreachable),  // the TLS handshake failed
		exit(51, "", policy.UpstreamUnreachable),  // as 60, in old versions
		exit(60, "", policy.UpstreamUnreachable),  // the server's certificate was refused
		exit(64, "", policy.UpstreamUnreachable),  // the server refused to start TLS
		exit(83, "", policy.UpstreamUnreachable),  // the certificate has the wrong issuer
		exit(90, "", policy.UpstreamUnreachable),  // the key is not the pinned one
		exit(91, "", policy.UpstreamUnreachable),  // the certificate's OCSP status is bad
		exit(96, "", policy.UpstreamUnreachable),  // the QUIC handshake failed
		exit(97, "", policy.UpstreamUnreachable),  // the handshake with the proxy failed
		exit(98, "", policy.UpstreamUnreachable),  // the server requires a client certificate
		exit(101, "", policy.UpstreamUnreachable), // Encrypted Client Hello failed
		exit(28, `Connection time|Failed to connect|Resolving timed out|(SSL|TLS) connection timeout|Proxy CONNECT aborted`, policy.UpstreamUnreachable),
		exit(56, `\(56\) (CONNECT tunnel failed|Proxy CONNECT aborted|Received HTTP code \d+ from proxy after CONNECT)`, policy.UpstreamUnreachable),
		// In TLS 1.3, the client learns only at its first read that the server refused its certificate.
		exit(56, `\(56\) .* alert (certificate (required|expired|revoked|unknown)|(bad|unsupported) certificate|unknown ca)`, policy.UpstreamUnreachable),
	}
	// curl fails on an HTTP error status only with --fail. Some versions then exit with 56 instead
	// of 22. Exit code 56 otherwise means a broken transfer, so its rule matches the whole message.
	status := func(pattern string, r policy.Reason) {
		rules = append(rules, exit(22, `error: `+pattern+`\b`, r), exit(56, `\(56\) The requested URL returned error: `+pattern+`\b`, r))
	}
	status(`429`, policy.RateLimited)
	status(`(503|529)`, policy.NotAccepting)
	status(`40[13]`, policy.AuthPermanentlyUnusable)
	status(`4\d\d`, policy.InvalidRequest)
	status(`5\d\d`, policy.TaskFailed)
	return map[string]*Tool{"curl": {Silent: new(true), Failures: rules}}
}
