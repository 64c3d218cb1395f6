package redis

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSentinelURLCredentials(t *testing.T) {
	for url, want := range map[string][4]string{ // username and password for the master, then for the Sentinels
		"redis://s?master_name=m&password=p":                     {"", "p", "", ""},
		"redis://su:sp@s?master_name=m&username=u&password=p":    {"u", "p", "su", "sp"},
		"redis://:sp@s?master_name=m&password=":                  {"", "", "", "sp"},
		"redis://s?master_name=m&password=p&sentinel_password=q": {"", "p", "", "q"},
		"redis://u:p@s?master_name=m":                            {"u", "p", "", ""},
	} {
		o, err := ParseURL(url)
		require.NoError(t, err, url)
		require.Equal(t, want, [4]string{o.Username, o.Password, o.SentinelUsername, o.SentinelPassword}, url)
	}
}

func TestURLParametersOfGoRedis(t *testing.T) {
	o, err := ParseURL("rediss://name/2?addr=127.0.0.1:1&max_conn_age=60&pool_size=&db=&skip_verify=&read_timeout=0&write_timeout=-1")
	require.NoError(t, err)
	require.Equal(t, "name", o.TLS.ServerName)
	require.Equal(t, time.Minute, o.MaxAge)
	require.Equal(t, 2, o.DB)
	require.Equal(t, 5*time.Second, o.readTimeout(), "0 keeps its released meaning")
	require.Negative(t, o.writeTimeout())
}

func TestURLErrorsGiveAReasonAndNoPassword(t *testing.T) {
	for url, want := range map[string]string{
		"redis://h?password=hunter":                                      "needs master_name",
		"redis://:hunter@h?master_name=m&password=a&sentinel_password=b": "twice",
		"redis://h?addr=redis://:hunter@i:1":                             "host:port",
		"redis://h?addr=i:1?password=hunter":                             "host:port",
		"redis://h,password=hunter":                                      "host:port",
		"redis://u:1?hunter=x@h":                                         "percent-encode",
		"redis://h?master_name=m&password=a&hunter":                      "percent-encode",
		"redis://h?master_name=m&password=hunter&replica_only=true":      "replica_only",
		"redis://h?min_idle_conns=3":                                     "share one connection",
		"redis://h?max_conn_age=1&conn_max_lifetime=2":                   "twice",
	} {
		_, err := ParseURL(url)
		require.ErrorContains(t, err, want, url)
		require.NotContains(t, err.Error(), "hunter", url)
	}
}

func TestMisspelledListOfHostsIsRefused(t *testing.T) {
	for _, text := range []string{
		"redis://a:7000;b:7001", "redis://a;b", "redis://a:7000:7001", "redis://::1",
		"redis://a:7000,redis://b:7001", "redis://:secret@a:7000,rediss://:secret@b:7001", "redis://a:7000/0,b:7001/0",
		"redis://a:7000,7001", "redis://:secret@a:7000,b:7001,7002/0", "redis://a:7000,:7001",
	} {
		_, err := ParseURL(text)
		require.ErrorContains(t, err, "redis://host:port,host:port", text)
		require.NotContains(t, err.Error(), "secret")
	}
	for text, want := range map[string]string{"redis://::1:7000": "[::1]:7000", "redis://[fe80::1%25e]": "[fe80::1%e]:6379"} {
		o, err := ParseURL(text)
		require.NoError(t, err, text)
		require.Equal(t, want, o.Addr)
	}
}

func TestURLWithListOfHosts(t *testing.T) {
	for text, want := range map[string][]string{
		"redis://a:7000,b:7001":                     {"a:7000", "b:7001"},
		"redis://a:7000, b:7001":                    {"a:7000", "b:7001"},
		"redis://a,b:7001,c/2":                      {"a", "b:7001", "c"},
		"rediss://u:p,w@a:7000,b?addr=c:1":          {"a:7000", "b", "c:1"},
		"valkey://[::1]:7000,[::2],[fe80::1%25e]:1": {"[::1]:7000", "[::2]", "[fe80::1%e]:1"},
		"redis://[::1],b?master_name=m":             {"::1", "b"},
		"redis://:p,w@a?client_name=x,y":            nil,
	} {
		o, err := ParseURL(text)
		require.NoError(t, err, text)
		require.Equal(t, want, o.Addrs, text)
		require.Equal(t, want == nil, o.Addr != "", text)
	}
	o, err := ParseURL("rediss://u:p,w@a:1,b:2/3")
	require.NoError(t, err)
	require.Equal(t, []any{"u", "p,w", 3, "b"}, []any{o.Username, o.Password, o.DB, o.dialConfig().TLSFor("b:2").ServerName})
	for _, text := range []string{
		"redis://a,", "redis://,b", "redis://a,,b", "redis://a:1,b:x", "redis://a:1,a:1", "unix://,b/s",
		"redis://u:1,secret/x@h", "redis://u:1,secret:x?y@h", "redis://u:1,secret:x#@h",
	} {
		_, err := ParseURL(text)
		require.Error(t, err, text)
		require.NotContains(t, err.Error(), "secret")
	}
}

func TestURLWithCredentialsPerHostIsRefused(t *testing.T) {
	for _, text := range []string{
		"redis://u:secret@a:1,u:secret@b:2", "redis://:secret@a,:secret@b", "rediss://secret@a:1,secret@b:2/3",
		"redis://u:secret1@a:1,u:secret2@b:2,u:secret3@c:3", "redis://u:secret@x@a:1,u:secret@x@b:2",
	} {
		_, err := ParseURL(text)
		require.ErrorContains(t, err, "redis://user:password@host:port,host:port", text)
		require.NotContains(t, err.Error(), "secret")
	}
	for written, want := range map[string]string{
		"p@w": "p@w", "p@a,b": "p@a,b", "p,w@a:1": "p,w@a:1", "p@a:1,w": "p@a:1,w", "p@a:1,v:w": "p@a:1,v:w",
		"p@a:x,u:w": "p@a:x,u:w", "p%40a:1,u:p": "p@a:1,u:p",
	} {
		o, err := ParseURL("redis://u:" + written + "@b:2")
		require.NoError(t, err, written)
		require.Equal(t, []string{want, "b:2"}, []string{o.Password, o.Addr})
	}
}

func TestURLSetsIdleTimeout(t *testing.T) {
	for query, want := range map[string]time.Duration{"conn_max_idle_time=2m": 2 * time.Minute, "idle_timeout=-1": -time.Second} {
		o, err := ParseURL("redis://h?" + query)
		require.NoError(t, err)
		require.Equal(t, want, o.IdleTimeout)
	}
}

func TestAFalseSwitchInAURLEnablesNothing(t *testing.T) {
	for text, on := range map[string]bool{"false": false, "true": true} {
		o, err := ParseURL("rediss://name?skip_verify=" + text + "&read_only=" + text)
		require.NoError(t, err)
		require.Equal(t, on, o.TLS.InsecureSkipVerify)
		require.Equal(t, on, o.ReplicaReads)
	}

	for _, query := range []string{"read_only=true&route_randomly=false", "read_only=false&route_randomly=true"} {
		o, err := ParseURL("redis://name?" + query)
		require.NoError(t, err)
		require.True(t, o.ReplicaReads, query)
	}
	require.ErrorContains(t, second(ParseURL("rediss://name?skip_verify=perhaps")), "neither true nor false")
}
