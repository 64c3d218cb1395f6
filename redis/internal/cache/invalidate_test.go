package cache

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWrittenInvalidatesAffectedReplies(t *testing.T) {
	a := []string{"GET a"}
	b := []string{"GET b"}
	both := []string{"GET a", "GET b"}
	for requests, want := range map[string]struct {
		left   []string
		opaque bool
	}{
		"GET a":                      {left: both},
		"set a b":                    {left: b},
		"DEL x b":                    {left: a},
		"RENAME a b":                 {},
		"SORT x STORE a":             {left: b},
		"MULTI; GET a; INCR b; EXEC": {left: a},
		"FLUSHALL":                   {},
		"FLUSHDB":                    {},
		"SWAPDB 0 1":                 {},
		"EVAL body 1 a b":            {left: b, opaque: true},
		"MODULE.WRITE x":             {left: both, opaque: true},
	} {
		s := tracked(1<<20, both...)
		s.Written(encode(requests))
		require.Equal(t, want.left, cached(s, both...), requests)
		require.Equal(t, want.opaque, !s.Current(), requests)
	}
}

func TestUnparsedRequestIsOpaque(t *testing.T) {
	for _, request := range []string{"SET k v\r\n", "*2\r\n$3\r\nDEL\r\n"} {
		s := tracked(1 << 20)
		s.Written([]byte(request))
		require.False(t, s.Current(), "%q", request)
	}
}

func TestKeepRejectsAReadOlderThanAWrite(t *testing.T) {
	for write, kept := range map[string]bool{"SET k v": false, "FLUSHALL": false, "SET other v": true} {
		s, key := tracked(1<<20), []byte("k")
		sent := s.Version(key)
		s.Written(encode(write))
		s.Keep(args("GET k"), key, []byte(one), time.Now(), time.Hour, sent)
		require.Equal(t, kept, s.Lookup(args("GET k"), time.Hour) != nil, write)
		keep(s, "GET k", one)
		require.NotEmpty(t, cached(s, "GET k"), "a read after %s", write)
	}
}

func TestSyncCoversOnlyEarlierWrites(t *testing.T) {
	s := tracked(1 << 20)
	s.Written(encode("EVAL body 0"))
	first := s.Version([]byte("k")).Opaque
	s.Written(encode("EVAL body 0"))
	s.MarkSynced(first)
	require.True(t, s.Synced(first))
	require.False(t, s.Synced(s.Opaque()))
	require.False(t, s.Current())

	s.MarkSynced(s.Opaque())
	s.MarkSynced(first) // marking an older write as synced must not undo the line above
	require.True(t, s.Current())
}
