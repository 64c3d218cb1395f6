package differential

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// resetScript returns a description of all keys and deletes them. It then runs the commands in
// ARGV[1] to recreate the initial state.
const resetScript = `
local left = {}
local reads = {string = {'GET'}, hash = {'HGETALL'}, list = {'LRANGE', 0, -1}, set = {'SORT', 'ALPHA'},
  zset = {'ZRANGE', 0, -1, 'WITHSCORES'}, stream = {'XRANGE', '-', '+'}}
local keys = redis.call('KEYS', '*')
table.sort(keys)
for _, k in ipairs(keys) do
  local read = reads[redis.call('TYPE', k).ok]
  local value = redis.call(read[1], k, unpack(read, 2))
  if read[1] == 'HGETALL' then
    table.sort(value)
    for _, ttl in ipairs(redis.pcall('HTTL', k, 'FIELDS', 2, 'a', 'b')) do value[#value+1] = math.ceil(math.min(ttl, 1e6) / 600) end
  end
  if read[1] == 'XRANGE' then value = {value, redis.call('XINFO', 'GROUPS', k)} end
  left[#left+1] = cjson.encode({k, math.ceil(math.min(redis.call('TTL', k), 1e6) / 600), value})
  redis.call('DEL', k)
end
for line in string.gmatch(ARGV[1], '[^;]+') do
  local words = {}
  for w in string.gmatch(line, '%S+') do words[#words+1] = w end
  redis.pcall(unpack(words))
end
return table.concat(left, '\n')`

var states = map[string]string{
	"missing": "",
	"present": `SET s hello EX 7200; SET s2 yellow; SET n 10; SET at v EXAT 4102444800; HSET h a 1 b 2; HSET h1 a 1;
		HEXPIRE h 7200 FIELDS 1 a; HEXPIREAT h1 4102444800 FIELDS 1 a; RPUSH l a b c a; SADD set a b c; SADD set1 a;
		ZADD z -inf lo 1 a 2.5 b inf hi; ZADD z1 3 a; ZADD lex 0 a 0 b 0 c; PFADD p a b; GEOADD g 10 50 a 10.1 50.1 b 20 60 c;
		XADD x 1-1 f v; XADD x 2-1 f w; XADD x 3-1 f x; XADD x 4-1 f y; XGROUP CREATE x g 0; XGROUP CREATE x idle 0;
		XREADGROUP GROUP g c COUNT 3 STREAMS x >; XDEL x 3-1`,
	"wrong type": `SADD s a; SADD s2 a; SADD n a; SADD p a; MSET h v h1 v l v set v set1 v z v z1 v lex v g v x v`,
}

// currentServers runs f with the default server and with those that `make matrix` installs.
func currentServers(t *testing.T, f func(t *testing.T, s *testserver.Redis)) {
	cache, _ := os.UserCacheDir()
	cache = filepath.Join(cache, "fullduplex", "servers")
	for name, binary := range map[string]string{
		"default":    "",
		"redis-8.8":  cmp.Or(os.Getenv("FULLDUPLEX_NEWEST_REDIS"), filepath.Join(cache, "redis-8.8/bin/redis-server")),
		"valkey-9.1": filepath.Join(cache, "valkey-9.1/bin/valkey-server"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if _, err := os.Stat(binary); binary != "" && err != nil {
				t.Skipf("%s is not installed", name)
			}
			f(t, testserver.StartRedis(t, testserver.RedisOptions{Binary: binary, Args: []string{"--hz", "200"}}))
		})
	}
}

func goRedis(t *testing.T, addr string, protocol int) *goredis.Client {
	c := goredis.NewClient(&goredis.Options{Addr: addr, Protocol: protocol, ReadTimeout: ioTimeout, WriteTimeout: ioTimeout,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}})
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func TestTypedMethodsMatchGoRedis(t *testing.T) {
	t.Parallel()
	currentServers(t, func(t *testing.T, s *testserver.Redis) {
		for _, protocol := range []int{2, 3} {
			compareTyped(t, dial(t, redis.Options{Addr: s.Addr(), Protocol: protocol}), goRedis(t, s.Addr(), protocol))
		}
	})
}

func compareTyped(t *testing.T, c *redis.Client, peer *goredis.Client) {
	ctx, reset := t.Context(), goredis.NewScript(resetScript)
	require.NoError(t, peer.Set(ctx, "s", "dumped", 0).Err())
	peer.FunctionLoadReplace(ctx, library)
	cases := typedCases(peer.Dump(ctx, "s").Val(), peer.FunctionDump(ctx).Val())
	for state, commands := range states {
		require.NoError(t, reset.Run(ctx, peer, nil, commands).Err())
		observe := func(name string, call func() []string) []string {
			if strings.HasPrefix(name, "F") || strings.Contains(name, "Script") || strings.Contains(name, "Sha") {
				peer.FunctionLoadReplace(ctx, library)
				peer.ScriptLoad(ctx, echoSource)
			}
			result := call()
			data, err := reset.Run(ctx, peer, nil, commands).Text()
			require.NoError(t, err)
			return append(result, data)
		}
		for _, k := range cases {
			if k.only != "" && k.only != state {
				continue
			}
			for name := range strings.FieldsSeq(k.methods) {
				method := reflect.ValueOf(c).MethodByName(name)
				want := observe(name, func() []string { return k.callTheirs(ctx, peer, name, method.Type().Out(0)) })
				got := observe(name, func() []string { return k.tokens(callWith(method, append([]any{ctx}, k.args...))) })
				assert.Equal(t, want, got, "%s, %s, RESP%d", name, state, peer.Options().Protocol)

				p := c.Pipeline()
				if queue := reflect.ValueOf(p).MethodByName(name); queue.IsValid() && state == "present" {
					assert.Equal(t, want, observe(name, func() []string {
						result := callWith(queue, k.args)[0]
						_ = p.Exec(ctx)
						return k.tokens(result.MethodByName("Result").Call(nil))
					}), "%s in a pipeline", name)
				}
			}
		}
	}
}

func typedMethods() (names []string) {
	for m := range reflect.TypeFor[*redis.Commands]().Methods() {
		if !strings.HasPrefix(m.Name, "With") && !strings.Contains(m.Name, "Pipeline") {
			names = append(names, m.Name)
		}
	}
	return names
}

func TestEveryTypedMethodIsCompared(t *testing.T) {
	// These methods are not compared with go-redis: they describe or reconfigure the server, or
	// take a struct. Package redis tests them directly against the server.
	elsewhere := strings.Fields(`Info InfoMap Time Echo ConfigGet ConfigSet ConfigResetStat ConfigRewrite FlushDB FlushDBAsync FlushAll
		FlushAllAsync MemoryUsage ClientList PubSubChannels PubSubNumSub PubSubNumPat HSetStruct HGetAllStruct`)
	missing := slices.DeleteFunc(typedMethods(), func(name string) bool { return slices.Contains(elsewhere, name) })
	for _, k := range typedCases("", "") {
		missing = slices.DeleteFunc(missing, func(name string) bool { return slices.Contains(strings.Fields(k.methods), name) })
	}
	require.Empty(t, missing)
}

func TestEveryDataCommandHasATypedMethod(t *testing.T) {
	groups := strings.Fields("generic string bitmap hash list set sorted-set stream geo hyperloglog scripting")
	renamed := map[string]string{
		"bitop": "BitOpAnd", "delex": "DelExArgs", "increx": "IncrEXInt", "linsert": "LInsertBefore",
		"georadius_ro": "GeoRadius", "georadiusbymember_ro": "GeoRadiusByMember",
	}
	notData := strings.Fields("wait waitaof script|debug pfdebug pfselftest") // DoAndWait covers WAIT and WAITAOF
	methods := typedMethods()
	currentServers(t, func(t *testing.T, s *testserver.Redis) {
		s.Need(t, "FUNCTION") // skip servers without COMMAND DOCS, which was added with FUNCTION
		docs, err := goRedis(t, s.Addr(), 3).Do(context.Background(), "COMMAND", "DOCS").Result()
		require.NoError(t, err)
		checked := 0
		var check func(docs any)
		check = func(docs any) {
			for name, doc := range docs.(map[any]any) {
				name, doc := name.(string), doc.(map[any]any)
				if subs := doc["subcommands"]; subs != nil {
					check(subs)
				} else if slices.Contains(groups, doc["group"].(string)) && !slices.Contains(notData, name) && !strings.HasSuffix(name, "|help") {
					want := cmp.Or(renamed[name], strings.NewReplacer("|", "", "_", "").Replace(name))
					assert.True(t, slices.ContainsFunc(methods, func(m string) bool { return strings.EqualFold(m, want) }), name)
					checked++
				}
			}
		}
		check(docs)
		require.Greater(t, checked, 150)
	})
}
