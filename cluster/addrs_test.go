package cluster_test

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
)

func TestParseAddrsNormalizesAndValidates(t *testing.T) {
	for _, tc := range []struct {
		list    []string
		addrs   []string
		dropped string // substring of the only expected error; "" if none is expected
	}{
		{nil, nil, ""},
		{[]string{"", " , ,"}, nil, ""},
		{[]string{"a:1", "b:2"}, []string{"a:1", "b:2"}, ""},
		{[]string{" a:1 ,b", "c"}, []string{"a:1", "b:6379", "c:6379"}, ""},
		{[]string{"127.0.0.1", "[::1]", "[::1]:7", "::1"}, []string{"127.0.0.1:6379", "[::1]:6379", "[::1]:7"}, `"::1": it is in the list already`},
		{[]string{"2001:DB8::0:1"}, []string{"[2001:db8::1]:6379"}, ""},
		{[]string{"1:2:3:4:5:6:7:8:9"}, []string{"[1:2:3:4:5:6:7:8]:9"}, ""},
		{[]string{"fe80::1%eth0", "[fe80::1%eth0]:1"}, []string{"[fe80::1%eth0]:6379", "[fe80::1%eth0]:1"}, ""},
		{[]string{"A:1,a:01"}, []string{"a:1"}, `"a:01": it is in the list already`},
		{[]string{"bücher.example:1"}, []string{"bücher.example:1"}, ""},
		{[]string{"a:0"}, nil, `"a:0": port "0" is not a number from 1 to 65535`},
		{[]string{"a:65536"}, nil, `port "65536"`},
		{[]string{"a:-1"}, nil, `port "-1"`},
		{[]string{"a:+1"}, nil, `port "+1"`},
		{[]string{"a:"}, nil, `port ""`},
		{[]string{"a:redis"}, nil, `port "redis"`},
		{[]string{":1"}, nil, `"" is not a host`},
		{[]string{"?:1"}, nil, `"?" is not a host`},
		{[]string{"a b:1"}, nil, `"a b" is not a host`},
		{[]string{"redis://a:1"}, nil, `"redis://a" is not a host`},
		{[]string{"user@a:1"}, nil, `is not a host`},
		{[]string{"[a]:1"}, nil, `"a" is not an IPv6 address`},
		{[]string{"[127.0.0.1]:1"}, nil, `is not an IPv6 address`},
		{[]string{"[::11:1"}, nil, `is not a host`},
		{[]string{"1::1]:1"}, nil, `is not a host`},
		{[]string{"[fe80::1%a b]:1"}, nil, `is not an IPv6 address`},
		{[]string{"a\xff:1"}, nil, `is not a host`},
		{[]string{"good", "user@a:1"}, []string{"good:6379"}, `may hold credentials`},
		{[]string{"a:1:2"}, nil, `"a:1" is not a host`},
		{[]string{strings.Repeat("a", 256)}, nil, `is not a host`},
		{[]string{"good", "b:0", "fine"}, []string{"good:6379", "fine:6379"}, `"b:0"`},
	} {
		addrs, dropped := cluster.ParseAddrs(tc.list, 6379)
		require.Equal(t, tc.addrs, addrs, "%q", tc.list)
		if tc.dropped == "" {
			require.Empty(t, dropped, "%q", tc.list)
			continue
		}
		require.Len(t, dropped, 1, "%q", tc.list)
		require.ErrorContains(t, dropped[0], tc.dropped)
	}
}

func TestParseAddrsReportsExcessAddresses(t *testing.T) {
	var list []string
	for n := range cluster.MaxAddrs + 2 {
		list = append(list, fmt.Sprintf("host%d", n))
	}
	addrs, dropped := cluster.ParseAddrs(list, 1)
	require.Len(t, addrs, cluster.MaxAddrs)
	require.Len(t, dropped, 2)
	require.ErrorContains(t, dropped[0], `address "host64": the list has 64 addresses already`)
}

// Announced returns a dialable address or "", never the "?" or empty host that a server announces
// when it does not know an address.
func TestAnnouncedReturnsDialableAddress(t *testing.T) {
	nat := func(addr string) string {
		return map[string]string{"10.0.0.1:7": "example.com:17", "10.0.0.2:7": ""}[addr]
	}
	for _, tc := range []struct {
		addr, from string
		translate  func(string) string
		want       string
	}{
		{"10.0.0.1:7001", "a:1", nil, "10.0.0.1:7001"},
		{"::1:7001", "a:1", nil, "[::1]:7001"},
		{"[::1]:7001", "a:1", nil, "[::1]:7001"},
		{"2001:db8::1:7001", "a:1", nil, "[2001:db8::1]:7001"},
		{":7001", "a:1", nil, "a:7001"},
		{"?:7001", "a:1", func(string) string { return "gateway:1" }, ""},
		{":7001", "[::1]:1", nil, "[::1]:7001"},
		{":7001", "", nil, ""},
		{":0", "a:1", nil, ""},
		{"?:7001", "a:1", nil, ""},
		{"", "a:1", nil, ""},
		{"a", "a:1", nil, ""},
		{"10.0.0.1:7", "a:1", nat, "example.com:17"},
		{"10.0.0.2:7", "a:1", nat, ""},
		// The address has no host, so it gets the host of tc.from. That host is already dialable,
		// so nat is not applied.
		{":7", "example.com:1", nat, "example.com:7"},
	} {
		require.Equal(t, tc.want, cluster.Announced(tc.addr, tc.from, tc.translate), "%+v", tc)
	}
}

func FuzzParseAddrs(f *testing.F) {
	for _, s := range []string{"a:1,b", "::1", "[::1]:2", "1:2:3:4:5:6:7:8:9", "fe80::1%eth0", "?:1", ":1", "a:99999", "[::1", "::1]:3"} {
		f.Add(s, uint16(6379))
	}
	f.Fuzz(func(t *testing.T, s string, port uint16) {
		addrs, _ := cluster.ParseAddrs([]string{s}, port)
		for _, a := range addrs {
			host, _, err := net.SplitHostPort(a)
			require.NoError(t, err)
			require.NotContains(t, []string{"", "?"}, host)
			require.Equal(t, a, cluster.Announced(a, "", nil))
		}
		again, dropped := cluster.ParseAddrs([]string{strings.Join(addrs, ",")}, port)
		require.Empty(t, dropped)
		require.Equal(t, addrs, again)
	})
}
