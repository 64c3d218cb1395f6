package vconn

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestHistoryIsUnsafeIfAWriteMayChangeARead(t *testing.T) {
	for pipeline, unsafe := range map[string]bool{
		"PING; SET a 1":                                   false,
		"GET a; SET b 1; GET b":                           false,
		"MGET a b; MSET c 1 b 1":                          true,
		"DBSIZE; SET a 1":                                 true,
		"EVAL_RO s 1 a; SET b 1":                          true,
		"RPUSH a 1; GET b":                                true,
		strings.Repeat("GET a;", 20) + "GET b":            false,
		strings.Repeat("GET a;", 20) + "GET b; SET b 1":   true,
		strings.Repeat("GET a;", 20) + "SET b 1":          false,
		"MGET a b c d e f g h i j k l m n o p q; SET q 1": true,
	} {
		var h history
		for request := range strings.SplitSeq(pipeline, ";") {
			h.addAll(appendRequest(nil, strings.Fields(request)...))
		}
		require.Equal(t, unsafe, h.unsafe, pipeline)
	}
}
