package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBullMQGetsNoRoundedIntegerFromJSON(t *testing.T) {
	t.Parallel()
	r := newFrameworkRig(t, "bullmq")
	const input = `{"id":"a1","payload":{"id":"1234567890123456789"}}
{"id":"a2","payload":{"id": 1234567890123456789}}
{"id":"a3","payload":[1234567890123456787]}
`
	for flags, want := range map[string]string{
		"--format ndjson": "line 2: ", "--format ndjson --raw": "line 2: ", "--format json": "element 2: ", "--format json --raw": "element 2: ",
		"--format lines": "",
	} {
		for _, mode := range []string{"--dry-run", "--json"} {
			r.server.Text("FLUSHALL")
			code, _, errs := jobsub(input, append(strings.Fields("submit "+mode+" "+flags), "--to", r.to)...)
			require.Equal(t, want == "", code == exitDone, errs)
			if want != "" {
				require.Regexp(t, want+"the integer 1234567890123456789 .* as strings", errs)
				require.LessOrEqual(t, len(r.jobs()), 1)
			}
		}
	}
}
