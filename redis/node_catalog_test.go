package redis

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

func TestModuleCommandUsesServerDescription(t *testing.T) {
	reply := []byte(strings.ReplaceAll("*1 *10 +m :-2 *0 :0 :0 :0 *0 *0 *0 *3 "+
		"*7 +m|get :-4 *1 +readonly :3 :-1 :2 *0 "+
		"*7 +m|pop :3 *2 +write +blocking :2 :2 :1 *0 "+
		"*10 +m|count :2 *0 :0 :0 :0 *0 *2 +request_policy:all_shards +response_policy:agg_sum *0 *0 ", " ", "\r\n"))
	infos, err := command.Parse(reply)
	require.NoError(t, err)
	described := func(line string) *Cmd {
		c := split(line)
		c.entry, c.lookedUp = command.NewDescription(infos).EntryFor(&c.args), true
		return c
	}
	get := described("m get x a 1 b 2")
	require.Equal(t, []string{"a", "b"}, keyStrings(get.Keys()))
	require.Equal(t, fdengine.Spec{Class: fdengine.Replay, Opaque: true}, get.Spec())
	require.ErrorIs(t, described("m pop a").check(), ErrNotShared)
	require.Equal(t, command.AllShards, described("m count").entry.Scope)
	require.Equal(t, fdengine.NoRetry, described("m other").Class())
	for cut := range len(reply) - 2 {
		_, err := command.Parse(reply[:cut])
		require.Error(t, err, cut)
	}
}

func TestModuleReadsThatChangeStateAreNotReplayed(t *testing.T) {
	for line, want := range map[string]fdengine.Class{
		"FT.CURSOR READ i 1": fdengine.NoRetry, "ft.cursor|read i 1": fdengine.NoRetry, "_FT.CURSOR|DEL i 1": fdengine.NoRetry,
		"FT.AGGREGATE i * withcursor": fdengine.NoRetry, "FT.AGGREGATE i *": fdengine.Replay,
		"FT.CONFIG SET a 1": fdengine.NoRetry, "FT.CONFIG|SET a 1": fdengine.NoRetry, "FT.CONFIG|GET a": fdengine.Replay,
		"FT.SUGADD k a 1 INCR": fdengine.NoRetry, "FT.SUGGET k a": fdengine.Replay, "RG.TRIGGER t": fdengine.NoRetry,
		"RG.JEXECUTE main jar": fdengine.NoRetry, "RG.PAUSEREGISTRATIONS id": fdengine.NoRetry, "RG.GETRESULTS id": fdengine.Replay,
		"FT.SEARCH i cursor": fdengine.Replay, "JSON.GET k": fdengine.Replay, "BF.SCANDUMP k 0": fdengine.Replay,
	} {
		word := strings.ToUpper(strings.Fields(line)[0])
		infos := []command.Info{{Name: word, Flags: command.ReadOnly}}
		if container, _, ok := strings.Cut(word, "|"); ok {
			infos = append([]command.Info{{Name: container}}, infos...)
		}
		c := split(strings.Replace(line, "|", " ", 1))
		e := command.NewDescription(infos).EntryFor(&c.args)
		require.Equal(t, want, e.Class, line)
		require.False(t, e.Replica || e.Cacheable, line)
	}
}
