package redis

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
)

func TestEmbeddedStructsNeedATag(t *testing.T) {
	type base struct {
		ID int `redis:"id"`
	}
	type untagged struct {
		base
		Name string `redis:"name"`
	}
	type tagged struct {
		base `redis:",inline"`
		Home *base `redis:"home.,inline"`
		Work *base `redis:"work.,inline"`
	}
	require.Equal(t, NewCmd("HSET", "k", "name", "Ann").appendTo(nil), HSet("k", untagged{base{1}, "Ann"}).appendTo(nil))

	want := tagged{base: base{1}, Home: &base{2}}
	require.Equal(t, NewCmd("HSET", "k", "id", 1, "home.id", 2).appendTo(nil), HSet("k", want).appendTo(nil))
	cmd := HGetAll("k")
	reply, _ := resp.AppendCommand(nil, "id", 1, "home.id", 2)
	require.NoError(t, cmd.DecodeReply(fdengine.Reply{Frame: reply}))
	got, err := Struct[tagged](cmd)
	require.NoError(t, err)
	require.Equal(t, want, got)
}

func TestNamedByteSliceIsNotExpandedIntoFields(t *testing.T) {
	require.ErrorContains(t, HSet("k", json.RawMessage("{}")).check(), "no value")
}
