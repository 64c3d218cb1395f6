package differential

import (
	"math"
	"slices"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/fdengine/fullduplex/redis"
)

const (
	hour, moment = time.Hour, time.Microsecond

	echoSource = `return {redis.call('GET', KEYS[1]), 7, ARGV}`
	library    = "#!lua name=lib\nredis.register_function{function_name='get', flags={'no-writes'}, callback=function(k) return redis.call('GET', k[1]) end}"
)

var future = time.Unix(4133980800, 0)

// typedCases returns the method calls to compare between this library and go-redis. They use the
// keys of the initial data sets in the states variable; the keys "no" and "to" never exist
// beforehand.
func typedCases(dump, functions string) []typedCase {
	return slices.Concat(keyCases(dump), stringCases(), collectionCases(), sortedSetCases(), streamCases(), geoCases(), scriptCases(functions))
}

func keyCases(dump string) []typedCase {
	order := redis.SortArgs{Alpha: true, Order: redis.Desc, Offset: 1, Count: 2}
	return []typedCase{
		on("Del Unlink Exists Touch MGet MGetBytes", "s", "no", "l", "s"),
		on("Type Dump DumpBytes Persist TTL PTTL ObjectEncoding ObjectFreq ObjectIdleTime ObjectRefCount", "s"),
		on("TTL ExpireTime", "n"), on("ExpireTime PExpireTime", "at"),
		on("Keys", "s*").anyOrder(), on("Scan", 0, "s*", 1000).anyOrder(),
		on("ScanIter", redis.ScanArgs{Match: "s*", Type: "set"}).vs("ScanType", 0, "s*", 1000, "set").anyOrder(),
		on("RandomKey").when("missing"), on("DBSize"), on("Rename RenameNX", "s", "n"),
		on("Copy", "s", "n", redis.CopyArgs{DB: redis.Some[int64](0), Replace: true}).vs("", "s", "n", 0, true),
		on("Move", "no", 1), on("Move", "s", 0),
		on("Migrate", redis.MigrateArgs{Keys: []string{"no"}, Timeout: hour, Copy: true, Password: "p"}).vs("", "", "", "no", 0, hour),
		on("Restore RestoreBytes RestoreReplace", "s", hour, dump),
		on("Expire ExpireNX ExpireXX ExpireGT ExpireLT PExpire GetEx GetExBytes", "s", hour),
		on("ExpireAt PExpireAt", "s", future),
		on("Sort SortRO", "l", order), on("SortStore", "l", "to", order),
		on("Sort", "l", redis.SortArgs{By: "nosort", Get: []string{"#", "*t"}}).raw("sort l by nosort get # get *t"),
		on("Publish PublishBytes SPublish SPublishBytes", "news", "v"),
	}
}

func stringCases() []typedCase {
	return []typedCase{
		on("Get GetBytes GetDel GetDelBytes StrLen Incr", "s"), on("Incr Decr", "n"),
		on("GetEx", "s", redis.Forever).vs("", "s", 0), on("GetSet Append AppendBytes", "s", "\x00\r\n"),
		on("GetRange GetRangeBytes Substr", "s", 1, -2).vs("GetRange", "s", 1, -2),
		on("Set SetBytes", "s", "").vs("", "s", "", 0), on("PSetEx", "s", "v", hour).vs("Set", "s", "v", hour),
		on("SetEx SetExBytes SetNX SetNXBytes SetXX SetXXBytes", "s", "v", hour),
		on("SetArgs SetArgsBytes", "s", "v", redis.SetArgs{Mode: redis.XX, KeepTTL: true}),
		on("SetArgs", "s", "v", redis.SetArgs{Mode: redis.IfEq, MatchValue: "hello", ExpireAt: future}),
		on("SetArgsGet", "s", "v", redis.SetArgs{TTL: hour}).vs("SetArgs", "s", "v", goredis.SetArgs{TTL: hour, Get: true}),
		on("SetRange SetRangeBytes", "s", 2, "v"), on("MSet MSetNX", "s", "1", "to", "2"),
		on("MSetMap", map[string]string{"s": "1"}).vs("MSet", "s", "1"),
		on("MSetMapBytes", map[string][]byte{"s": {'1'}}).vs("MSet", "s", "1"),
		on("MSetEX", redis.SetArgs{Mode: redis.NX, TTL: hour}, "s", "1", "to", "2").raw("msetex 2 s 1 to 2 nx ex 3600"),
		on("IncrBy DecrBy", "n", 3), on("IncrByFloat", "n", 0.25),
		on("IncrEXInt", "n", 5, redis.IncrEXArgs[int64]{UBound: redis.Some[int64](12), Saturate: true, TTL: hour, ENX: true}).raw("increx n byint 5 ubound 12 saturate ex 3600 enx"),
		on("IncrEXFloat", "n", -1.5, redis.IncrEXArgs[float64]{LBound: redis.Some(0.0)}).vs("", "n", goredis.IncrEXFloatArgs{By: -1.5, HasLBound: true}),
		on("DelExArgs", "s", redis.DelExArgs{Mode: redis.IfNe, MatchValue: "v"}),
		on("DelIfEq", "s", "hello").raw("delifeq s hello"), on("Digest", "s").raw("digest s"),
		on("LCS", "s", "s2").raw("lcs s s2"), on("LCSLen", "s", "s2").raw("lcs s s2 len"),
		on("LCSIdx", "s", "s2", 2).vs("LCS", goredis.LCSQuery{Key1: "s", Key2: "s2", Idx: true, MinMatchLen: 2}),
		on("GetBit BitPos", "s", 1), on("SetBit BitPos", "s", 0, 1), on("BitCount", "s").vs("", "s", nil),
		on("BitCountSpan", "s", 1, 9, "BIT").vs("BitCount", "s", goredis.BitCount{Start: 1, End: 9, Unit: "BIT"}),
		on("BitPosSpan", "s", 1, 3, 20, "BIT"), on("BitOpNot", "to", "s"),
		on("BitOpAnd BitOpOr BitOpXor BitOpDiff BitOpDiff1 BitOpAndOr BitOpOne", "to", "s", "s2", "n"),
		on("BitField", "s", redis.BitFieldOp{Action: redis.BitIncrBy, Encoding: "u8", Value: 200, Overflow: redis.OverflowFail},
			redis.BitFieldOp{Action: redis.BitSet, Encoding: "u4", Offset: 8, Value: 17}).raw("bitfield s overflow fail incrby u8 0 200 overflow wrap set u4 8 17"),
		on("BitFieldRO", "s", redis.BitFieldOp{Encoding: "i8", Offset: 1}).vs("", "s", "i8", 1),
		on("PFAdd PFAddBytes", "p", "a"), on("PFCount PFMerge", "to", "p"),
	}
}

func collectionCases() []typedCase {
	return []typedCase{
		on("HGet HGetBytes HExists HStrLen", "h", "a"), on("HMGet HMGetBytes HDel HPersist", "h", "a", "no", "b"),
		on("HGetAll HGetAllBytes HKeys HVals HLen", "h").anyOrder(), on("HSet HSetBytes HMSet HSetNX HSetNXBytes", "h", "b", "v"),
		on("HSetMap", "h", map[string]string{"c": "1"}).vs("HSet", "h", "c", "1"),
		on("HSetMapBytes", "h", map[string][]byte{"c": {'1'}}).vs("HSet", "h", "c", "1"),
		on("HIncrBy HIncrByFloat", "h", "b", 2), on("HRandField HRandFieldWithValues", "h1", -2),
		on("HScan HScanNoValues", "h", 0, "a*", 100), on("HScanIter", "h1", redis.ScanArgs{}).vs("HScan", "h1", 0, "", 100),
		on("HExpire HPExpire", "h", hour, "a", "no"), on("HExpireAt HPExpireAt", "h", future, "a", "no"),
		on("HExpireWithArgs", "h", hour, redis.HExpireArgs{NX: true}, "a", "b"),
		on("HExpireAtWithArgs", "h", future, redis.HExpireArgs{GT: true}, "a", "b"),
		on("HTTL", "h", "a", "b", "no").in(time.Second), on("HPTTL", "h", "a", "b", "no").in(time.Millisecond),
		on("HExpireTime", "h1", "a", "no").in(time.Second), on("HPExpireTime", "h1", "a", "no").in(time.Millisecond),
		on("HGetDel", "h", "a", "no").raw("hgetdel h fields 2 a no"), on("HGetEX", "h", hour, "a", "no").raw("hgetex h ex 3600 fields 2 a no"),
		on("HSetEX", "h", redis.HSetEXArgs{FXX: true, TTL: hour}, "b", "v").raw("hsetex h fxx ex 3600 fields 1 b v"),

		on("LPush LPushBytes RPush RPushBytes LPushX RPushX LInsertBefore LInsertAfter", "l", "b", "v"),
		on("LPop LPopBytes RPop RPopBytes LLen", "l"), on("LPopCount RPopCount LIndex LIndexBytes", "l", 2),
		on("LMPop", "RIGHT", 2, "no", "l"), on("LMove LMoveBytes", "l", "to", "LEFT", "RIGHT"), on("RPopLPush", "l", "to"),
		on("LRange LRangeBytes LTrim", "l", 1, -2), on("LSet LSetBytes LRem LRemBytes", "l", 1, "a"),
		on("LPos", "l", "a", redis.LPosArgs{Rank: 2}), on("LPosCount", "l", "a", 0, redis.LPosArgs{MaxLen: 3}),
		// Send these to go-redis as raw commands, because its methods would round the timeouts up
		// to a second.
		on("BLPop", moment, "no", "l").raw("blpop no l 0.002"), on("BRPop", moment, "l").raw("brpop l 0.002"),
		on("BLMPop", moment, "LEFT", 2, "l").raw("blmpop 0.002 1 l left count 2"),
		on("BLMove BLMoveBytes", "l", "to", "LEFT", "RIGHT", moment).raw("blmove l to left right 0.002"),
		on("BRPopLPush", "l", "to", moment).raw("brpoplpush l to 0.002"),

		on("SAdd SAddBytes SRem SRemBytes SMIsMember", "set", "a", "v"), on("SCard SMembers SMembersBytes", "set").anyOrder(),
		on("SIsMember", "set", "a"), on("SMove", "set", "to", "a"), on("SPop SRandMember", "set1"), on("SPopN SRandMemberN", "set1", 2),
		on("SDiff SInter SUnion", "set", "set1").anyOrder(), on("SDiffStore SInterStore SUnionStore", "to", "set", "set1"),
		on("SInterCard", 2, "set", "set"), on("SScan", "set", 0, "a", 100),
		on("SScanIter", "set", redis.ScanArgs{Count: 1}).vs("SScan", "set", 0, "", 100).anyOrder(),
	}
}

func sortedSetCases() []typedCase {
	span := redis.ZRangeArgs{Key: "z", Start: "(1", Stop: "+inf", ByScore: true, Count: 5}
	store := redis.ZStore{Keys: []string{"z", "z1"}, Weights: []float64{2, 0.5}, Aggregate: redis.AggregateMax}
	return []typedCase{
		on("ZAdd ZAddNX ZAddXX ZAddGT ZAddLT", "z", redis.Z{Score: math.Inf(1), Member: "a"}, redis.Z{Score: math.Inf(-1), Member: "b"}, redis.Z{Score: 1e-9, Member: "v"}),
		on("ZAddArgs ZAddArgsIncr", "z", redis.ZAddArgs{XX: true, GT: true, Ch: true, Members: []redis.Z{{Score: 4, Member: "a"}}}),
		on("ZIncrBy", "z", 0.1, "a"), on("ZCard", "z"), on("ZMScore", "z", "b", "no").raw("zmscore z b no"),
		on("ZRem ZScore ZMScore ZRank ZRevRank ZRankWithScore ZRevRankWithScore", "z", "lo").when("present"),
		on("ZRem ZScore ZRank ZRevRank ZRankWithScore ZRevRankWithScore", "z", "hi"),
		on("ZRemRangeByRank ZRange ZRangeWithScores ZRevRange ZRevRangeWithScores", "z", 0, -2),
		on("ZRemRangeByScore ZCount", "z", "(1", "+inf"), on("ZRemRangeByLex ZLexCount", "lex", "(a", "+"),
		on("ZRangeByScore ZRangeByScoreWithScores ZRevRangeByScore ZRevRangeByScoreWithScores", "z", redis.ZRangeBy{Min: "-inf", Max: "3", Offset: 1, Count: 2}),
		on("ZRangeByLex ZRevRangeByLex", "lex", redis.ZRangeBy{Min: "-", Max: "[b"}),
		on("ZRangeArgs ZRangeArgsWithScores", span), on("ZRangeStore", "to", span),
		on("ZRangeArgs", redis.ZRangeArgs{Key: "lex", Start: "+", Stop: "-", ByLex: true, Rev: true, Offset: 1}).raw("zrange lex + - bylex rev limit 1 -1"),
		on("ZRandMember ZRandMemberWithScores", "z1", -2), on("ZPopMin ZPopMax", "z", 1), on("ZPopMin", "z", 3), on("ZMPop", "MAX", 2, "no", "z"),
		on("BZPopMin BZPopMax", hour, "z").when("present"), on("BZMPop", hour, "MIN", 2, "z").when("present"),
		on("BZPopMin BZPopMax", moment, "z1").raw("bzpopmin z1 0.002").anyOrder(),
		on("BZMPop", moment, "MIN", 2, "z1").raw("bzmpop 0.002 1 z1 min count 2").anyOrder(),
		on("ZDiff ZDiffWithScores", "z", "z1"), on("ZDiffStore", "to", "z", "z1"), on("ZInterCard", 0, "z", "z1"),
		on("ZInter ZInterWithScores ZUnion ZUnionWithScores", store), on("ZInterStore ZUnionStore", "to", store),
		on("ZScan", "z", 0, "b", 100).anyOrder(), on("ZScanIter", "z1", redis.ScanArgs{}).vs("ZScan", "z1", 0, "", 100).anyOrder(),
	}
}

func streamCases() []typedCase {
	claim := redis.XAutoClaimArgs{Stream: "x", Group: "g", Consumer: "d", Start: "0", Count: 5}
	return []typedCase{
		on("XAdd", redis.XAddArgs{Stream: "x", ID: "9-1", Values: []string{"f", "v"}, MaxLen: 2, NoMkStream: true}),
		on("XAdd", redis.XAddArgs{Stream: "no", Values: []string{"f", "v"}, NoMkStream: true, ProducerID: "p", IdempotentID: "i"}),
		on("XAddBytes", redis.XAddArgs{Stream: "x", ID: "9-1", Fields: map[string]string{"b": "2", "a": "1"}}, "f", "v").raw("xadd x 9-1 a 1 b 2 f v"),
		on("XLen XInfoGroups", "x"), on("XInfoStream", "x").anyOrder(),
		on("XRange", "x", "-", "+"), on("XRangeN", "x", "-", "+", 2), on("XRevRange", "x", "+", "-"), on("XRevRangeN", "x", "+", "-", 2),
		on("XRead", redis.XReadArgs{Streams: []string{"x", "x", "0", "2-1"}, Count: 2, Block: -1}),
		on("XRead", redis.XReadArgs{Streams: []string{"x", "$"}, Block: moment}).raw("xread block 1 streams x $").when("missing"),
		on("XReadGroup", redis.XReadGroupArgs{Group: "g", Consumer: "c", Streams: []string{"x", "0"}, Block: -1}),
		on("XReadGroup", redis.XReadGroupArgs{Group: "g", Consumer: "c", Streams: []string{"x", ">"}, Block: -1, NoAck: true, Claim: hour}),
		on("XAck", "x", "g", "1-1", "9-1"), on("XDel XTrimMinID", "x", "2-1"), on("XTrimMaxLen", "x", 1),
		on("XNack", redis.XNackArgs{Stream: "x", Group: "g", Mode: redis.NackFail, IDs: []string{"1-1", "4-1"}, Force: true}),
		on("XDelEx", "x", "ACKED", "1-1", "9-1"), on("XAckDel", "x", "g", "DELREF", "1-1", "9-1"),
		on("XTrim", "x", redis.XTrimArgs{MinID: "9", Approx: true, Limit: 10}).vs("XTrimMinIDApprox", "x", "9", 10),
		on("XPending XInfoConsumers XGroupDestroy", "x", "g"), on("XPending", "x", "idle"),
		on("XPendingExt", redis.XPendingExtArgs{Stream: "x", Group: "g", Start: "-", End: "+", Count: 2, Consumer: "c"}),
		on("XClaim XClaimJustID", redis.XClaimArgs{Stream: "x", Group: "g", Consumer: "d", Messages: []string{"1-1", "4-1"}}),
		on("XAutoClaim", claim).vs("XAutoClaimWithDeleted", claim),
		on("XAutoClaimJustID", redis.XAutoClaimArgs{Stream: "x", Group: "g", Consumer: "d", Start: "0", Count: 1}),
		on("XGroupCreate XGroupCreateMkStream", "x", "new", "$"), on("XGroupSetID XGroupCreateConsumer", "x", "g", "0"),
		on("XGroupDelConsumer", "x", "g", "c"), on("XSetID", "x", "9-9").raw("xsetid x 9-9"),
		on("XCfgSet", redis.XCfgSetArgs{Stream: "x", Duration: hour, MaxSize: 5}).vs("", goredis.XCfgSetArgs{Stream: "x", Duration: 3600, MaxSize: 5}),
		on("XIdmpRecord", "x", "p", "i", "1-1").raw("xidmprecord x p i 1-1"),
	}
}

func geoCases() []typedCase {
	place := redis.GeoLocation{Name: "a", Longitude: 1, Latitude: 2}
	near, circle := redis.GeoSearchQuery{Member: "a", Radius: 50, Sort: redis.Desc}, redis.GeoRadiusQuery{Radius: 50, Sort: redis.Asc}
	theirNear := goredis.GeoSearchQuery{Member: "a", Radius: 50, Sort: "DESC"}
	theirCircle := goredis.GeoRadiusQuery{Radius: 50, Sort: "ASC", WithCoord: true, WithDist: true, WithGeoHash: true}
	triangle := []redis.GeoPos{{Longitude: 9, Latitude: 49}, {Longitude: 12, Latitude: 49}, {Longitude: 10, Latitude: 52}}
	return []typedCase{
		on("GeoAdd", "g", place), on("GeoAddArgs", "g", redis.GeoAddArgs{XX: true, Ch: true}, place).raw("geoadd g xx ch 1 2 a"),
		on("GeoPos", "g", "a", "no"), on("GeoHash", "g", "a", "no").raw("geohash g a no"), on("GeoDist", "g", "a", "b", ""),
		on("GeoSearch", "g", redis.GeoSearchQuery{Longitude: 10, Latitude: 50, BoxWidth: 40, BoxHeight: 30, BoxUnit: redis.Miles, Count: 1, CountAny: true}),
		on("GeoSearch", "g", redis.GeoSearchQuery{Polygon: triangle}).raw("geosearch g bypolygon 3 9 49 12 49 10 52"),
		on("GeoSearchLocation", "g", near).vs("", "g", goredis.GeoSearchLocationQuery{GeoSearchQuery: theirNear, WithCoord: true, WithDist: true, WithHash: true}),
		on("GeoSearchStore", "g", "to", near),
		on("GeoSearchStoreDist", "g", "to", near).vs("GeoSearchStore", "g", "to", goredis.GeoSearchStoreQuery{GeoSearchQuery: theirNear, StoreDist: true}),
		on("GeoRadius", "g", 10, 50, circle).vs("", "g", 10, 50, theirCircle), on("GeoRadiusByMember", "g", "a", circle).vs("", "g", "a", theirCircle),
		on("GeoRadiusStore", "g", "to", 10, 50, circle).vs("", "g", 10, 50, goredis.GeoRadiusQuery{Radius: 50, Store: "to"}),
		on("GeoRadiusByMemberStore", "g", "to", "a", circle).vs("", "g", "a", goredis.GeoRadiusQuery{Radius: 50, Store: "to"}),
	}
}

func scriptCases(functions string) []typedCase {
	script, keys := redis.NewScript(echoSource), []string{"s"}
	return []typedCase{
		on("Eval EvalRO", echoSource, keys, "a", []byte("b"), -1, uint8(2), 0.5, float32(1.5), true),
		on("EvalSha EvalShaRO", script.Digest(), keys, 1), on("RunScript", script, keys, 1).vs("Eval", echoSource, keys, 1),
		on("ScriptLoad", echoSource), on("ScriptExists", script.Digest(), "no"),
		on("ScriptShow", script.Digest()).raw("script show " + script.Digest()),
		on("ScriptFlush ScriptKill FunctionFlush FunctionKill FunctionDump FunctionStats"),
		on("FCall FCallRO", "get", keys), on("FunctionLoad FunctionLoadReplace", library), on("FunctionDelete", "lib"),
		on("FunctionList", redis.FunctionListQuery{LibraryNamePattern: "l*", WithCode: true}), on("FunctionRestore", functions),
		on("FunctionRestoreReplace", functions).vs("Do", "function", "restore", functions, "replace"),
	}
}
