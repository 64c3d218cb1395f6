package fanout

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestRepliesAreMergedByTheirPolicy(t *testing.T) {
	frame := func(s string) []byte { return []byte(strings.ReplaceAll(s+" ", " ", "\r\n")) }
	for _, tc := range []struct{ tip, a, b, want string }{
		{"agg_sum", "%1 +c :1", "%1 +c :2", "%1 +c :3"},
		{"agg_sum", "*2 +c :1", "*2 +d :2", ""},
		{"agg_min", "*1 :1", "*0", ""},
		{"agg_logical_and", "*2 :1 :0", "*2 :1 :1", "*2 :1 :0"},
		{"agg_logical_or", ":0", ":1", ":1"},
		{"", "%1 +a :1", "%1 +b :2", "%2 +a :1 +b :2"},
		{"", "+OK", "+OK", "+OK"},
		{"", ":1", ":2", ""},
	} {
		m, ok := ForPolicy(tc.tip)
		require.True(t, ok)
		got, err := m.Apply([][]byte{frame(tc.a), frame(tc.b)})
		if tc.want == "" {
			require.ErrorIs(t, err, errMismatch, tc)
		} else {
			require.NoError(t, err, tc)
			require.Equal(t, frame(tc.want), got, tc)
		}
	}
}

func TestCoverageFindsGapsOverlapsAndMigrations(t *testing.T) {
	a, err := ParseView("a ::1:1@2,host,x=y myself,master - 0 0 1 connected 0-9\nb :3@4 master - 0 0 2 connected 10-20\n")
	require.NoError(t, err)
	require.Equal(t, Node{ID: "a", Addr: "::1:1", Hostname: "host", Epoch: "1", Master: true, Slots: [][2]int{{0, 9}}}, a.Self)
	for slots, want := range map[string][2]bool{
		"10 11-20": {true, true}, "11-20": {false, true}, "9-20": {true, false}, "9-19": {false, false}, "10-20 [9-<-a]": {true, false},
	} {
		b, err := ParseView("b :3@4 myself,master - 0 0 2 connected " + slots)
		require.NoError(t, err)
		complete, settled := Coverage([]View{a, b})
		require.Equal(t, want, [2]bool{complete, settled}, slots)
	}
}
