//go:build unix

package compat_test

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"net"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// A state file names its targets, so the server must be reachable at a fixed address. The port is
// above those of package testserver and below the ephemeral range.
const (
	resumeAddr = "127.0.0.1:30417"
	toA        = " --to redis://" + resumeAddr + "?stream=a"
	toBoth     = toA + " --to redis://" + resumeAddr + "?stream=b"
)

// resumeCase holds jobsub's flags and the format string of an input line. Each job's payload is its
// line number, or in a table its cell n.
type resumeCase struct{ flags, line string }

func (c resumeCase) isTable() bool { return strings.Contains(c.flags, "csv") }

var resumeCases = map[string]resumeCase{
	"default":           {toA, `{"payload":%d}`},
	"default-ids":       {toA, `{"id":%d,"payload":%[1]d}`},
	"default-text":      {toA, "%d"},
	"auto":              {toA + " --format auto", "%d"},
	"lines":             {toA + " --format lines --queue q", "%d"},
	"table-with-cr":     {toA + " --format csv", "%d,\"a\rb\r\nc\""}, // releases differ on the text of that cell
	"spread":            {toBoth, `{"id":%d,"payload":%[1]d}`},
	"spread-ndjson":     {toBoth + " --format ndjson", `{"id":%d,"payload":%[1]d}`},
	"spread-ids-always": {toBoth + " --format lines --ids always", "%d"},
}

// resumeFixture is the state after an interrupted run. Lines 1 to 4 are acknowledged. Lines 5 to 16
// reached the server, but the state file has no acknowledgement for them.
type resumeFixture struct {
	State  string
	Server []string // commands that restore the server's content
}

func (c resumeCase) submit(t *testing.T, dir string, jobs int, flags string) (string, error) {
	var input strings.Builder
	if c.isTable() {
		input.WriteString("n,note\n")
	}
	for i := range jobs {
		fmt.Fprintf(&input, c.line+"\n", i+1)
	}
	write(t, dir, "in", input.String())
	return run(t, dir, "jobsub submit --quiet --resume state in"+c.flags+" "+flags)
}

func (c resumeCase) record(t *testing.T, conn *testserver.Witness, name string) {
	dir := t.TempDir()
	if out, err := c.submit(t, dir, 4, "--dry-run"); err != nil {
		t.Skip("this release rejects the command line: ", out)
	}
	ask(t, conn, "FLUSHALL")
	for _, jobs := range []int{4, 16} {
		out, err := c.submit(t, dir, jobs, "")
		require.NoError(t, err, out)
	}
	// The state file is append-only, so keeping only its first lines simulates a crash before the
	// last acknowledgements were recorded. The records between them and the intent precede the send.
	state := read(t, dir, "state")
	intent := strings.LastIndex(state, "\ns=") + 1
	acknowledged := intent + strings.Index(state[intent:], "\na=") + 1
	require.Greater(t, acknowledged, intent, state)
	fixture := resumeFixture{State: state[:acknowledged]}
	for _, stream := range []string{"a", "b"} {
		for _, entry := range entries(t, conn, stream) {
			fixture.Server = append(fixture.Server, "XADD "+stream+" "+entry)
		}
		for _, id := range ask(t, conn, "SMEMBERS %s:ids", stream).([]any) {
			fixture.Server = append(fixture.Server, fmt.Sprintf("SADD %s:ids %s", stream, id))
		}
	}
	b, err := json.MarshalIndent(fixture, "", "\t")
	require.NoError(t, err)
	write(t, *record, "resume/"+name+".json", string(b)+"\n")
}

// check resumes with a longer input, twice, and requires each job on the server exactly once.
func (c resumeCase) check(t *testing.T, conn *testserver.Witness, fixture resumeFixture) {
	dir := t.TempDir()
	ask(t, conn, "FLUSHALL")
	write(t, dir, "state", withoutEpoch(fixture.State))
	for _, command := range fixture.Server {
		ask(t, conn, "%s", command)
	}
	out, err := c.submit(t, dir, 20, "--dry-run")
	require.NoError(t, err, out)
	require.Contains(t, out, " earlier=4 ")
	for _, jobs := range []int{20, 24} {
		out, err = c.submit(t, dir, jobs, "--verify")
		require.NoError(t, err, out)
		var want, got []string
		for i := range jobs {
			want = append(want, fmt.Sprint(i+1))
		}
		for _, entry := range append(entries(t, conn, "a"), entries(t, conn, "b")...) {
			_, payload, _ := strings.Cut(entry, " payload ")
			if c.isTable() {
				payload, _, _ = strings.Cut(strings.TrimPrefix(payload, `{"n":"`), `"`)
			}
			got = append(got, payload)
		}
		require.ElementsMatch(t, want, got)
	}
	require.Contains(t, out, " earlier=20")
}

// withoutEpoch removes the identity of the recording's server from a state. To a resume, the test's server would
// otherwise look like one that has restarted, and whose jobs may be those of another load.
func withoutEpoch(state string) string {
	header, records, _ := strings.Cut(state, "\n")
	header, _, _ = strings.CutLast(header, " #")
	header = regexp.MustCompile(`,"epoch":"[^"]*"`).ReplaceAllString(header, "")
	return fmt.Sprintf("%s #%08x\n%s", header, crc32.ChecksumIEEE([]byte(header)), records)
}

// entries returns the id, fields and values of each stream entry, separated by spaces. A state can hold such an id.
func entries(t *testing.T, conn *testserver.Witness, stream string) (all []string) {
	for _, entry := range ask(t, conn, "XRANGE %s - +", stream).([]any) {
		all = append(all, fmt.Sprint(entry.([]any)[0])+" "+strings.TrimSpace(fmt.Sprintln(entry.([]any)[1].([]any)...)))
	}
	return all
}

// forward relays resumeAddr to backend. It waits while a concurrent test run holds the port.
func forward(t *testing.T, backend string) {
	var listener net.Listener
	require.Eventually(t, func() bool {
		var err error
		listener, err = net.Listen("tcp", resumeAddr)
		return err == nil
	}, 2*time.Minute, 50*time.Millisecond, "%s is in use", resumeAddr)
	t.Cleanup(relay.Serve(listener, backend, relay.Options{Direct: true}).Close)
}

func TestSubmitResumesFromReleasedStates(t *testing.T) {
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	conn := server.Witness()
	forward(t, server.Addr())
	if *record != "" {
		for name, c := range resumeCases {
			t.Run(name, func(t *testing.T) { c.record(t, conn, name) })
		}
		return
	}
	eachRelease(t, "resume", func(t *testing.T, release string) {
		paths, err := filepath.Glob(filepath.Join(release, "resume", "*.json"))
		require.NoError(t, err)
		for _, path := range paths {
			name := strings.TrimSuffix(filepath.Base(path), ".json")
			t.Run(name, func(t *testing.T) {
				var fixture resumeFixture
				require.NoError(t, json.Unmarshal([]byte(read(t, "", path)), &fixture))
				require.Contains(t, resumeCases, name)
				resumeCases[name].check(t, conn, fixture)
			})
		}
	})
}
