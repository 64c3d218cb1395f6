package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBullMQWarnsOnceOfARoundedIntegerInJSON(t *testing.T) {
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
		r.inEachMode(input, strings.Fields(flags), func(errs string) {
			require.Equal(t, min(1, len(want)), strings.Count(errs, "rounds"), errs)
			if want != "" {
				require.Regexp(t, want+".* rounds the integer 1234567890123456789, .* as strings", errs)
			}
		})
	}
}
