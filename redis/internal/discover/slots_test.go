package discover

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/dial"
)

// oneShard is the reply to CLUSTER SLOTS of a cluster whose only node has the given id.
func oneShard(id string) string { return encode(list{list{0, 16383, list{"a", 1, id}}}) }

func TestReadSlotsReadsNodesAndRejectsBadRanges(t *testing.T) {
	rows, err := ReadSlots(resp.NewReader([]byte(encode(list{list{5, 9, list{"a", 1, "x", list{"hostname", "h"}}, list{"", 2}}}))))
	require.NoError(t, err)
	require.Equal(t, []cluster.Shard{{Slots: []cluster.Range{{First: 5, Last: 9}}, Nodes: []cluster.Node{{Addr: "a:1", ID: "x"}, {Addr: ":2"}}}}, rows)
	for _, row := range []any{list{-1, 0}, list{2, 1}, list{0, 16384}, list{0, 1, "node"}, list{0, 1, list{"a", "port"}}, "row"} {
		_, err := ReadSlots(resp.NewReader([]byte(encode(list{row}))))
		require.Error(t, err, "%v", row)
	}
}

func TestCheckMemberRejectsOtherCluster(t *testing.T) {
	withServers(t, map[string]replies{"a": {"CLUSTER SLOTS": oneShard("known")}}, func(t *testing.T, s *servers) {
		known, err := Slots(t.Context(), s.Config, "a")
		require.NoError(t, err)
		s.Pool.Addr = "a"
		for _, tc := range []struct {
			id, lists string
			known     cluster.Topology
			want      error
		}{
			{"known", "other", known, nil}, {"new", "known", known, nil}, {"new", "", known, nil}, {"other", "other", known, errOtherCluster},
			{"other", "other", cluster.Topology{}, errOtherCluster},
		} {
			s.Handshake.CheckMember = func(w *dial.Conn, id string) error { return CheckMember(w, tc.known, id) }
			s.set("a", replies{"CLUSTER MYID": encode(tc.id), "CLUSTER SLOTS": oneShard(tc.lists)})
			p, err := pool.New(s.PoolOptions())
			require.NoError(t, err)
			conn, err := p.Lease(t.Context())
			if err == nil {
				p.Put(conn)
			}
			require.NoError(t, p.Close())
			require.ErrorIs(t, err, tc.want, "%+v", tc)
		}
	})
}
