package command

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/proto/resp"
)

// On a new connection, WAIT would confirm none of the writes of the old one.
func TestOnlyBlockingPopsAndReadsAreSentInParts(t *testing.T) {
	for request, want := range map[string]bool{
		"BLPOP k 0":                 true,
		"XREAD BLOCK 0 STREAMS k 1": true,
		"XREAD STREAMS k 1":         false,
		"WAIT 1 0":                  false,
		"WAITAOF 0 1 5000":          false,
	} {
		args := Args{Named: true}
		for word := range strings.FieldsSeq(request) {
			args.Enc, args.N = resp.AppendBulkString(args.Enc, word), args.N+1
		}
		entry, _ := Lookup(&args)
		require.Equal(t, want, entry.NewWait(&args) != nil, request)
	}
}
