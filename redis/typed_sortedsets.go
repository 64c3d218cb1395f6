package redis

// Z is a member of a sorted set. Its score may be infinite.
type Z struct {
	Score  float64
	Member string
}

// ZWithKey is a member with the key that it was taken from.
type ZWithKey struct {
	Z
	Key string
}

// KeyMembers is the key of a sorted set with the members taken from it.
type KeyMembers struct {
	Key     string
	Members []Z
}

// RankScore is the position and score of a member.
type RankScore struct {
	Rank  int64
	Score float64
}

func (c *typedCall) scored(members []Z) *typedCall {
	for _, z := range members {
		c.float(z.Score).str(z.Member)
	}
	return c
}

func (d *decoder) scored() Z { return Z{Member: d.text(), Score: d.float()} }

func (d *decoder) scoredList() []Z { return decodePairs(d, (*decoder).scored) }

func (d *decoder) zWithKey() ZWithKey {
	d.tuple(3)
	return ZWithKey{Key: d.text(), Z: d.scored()}
}

func (d *decoder) keyMembers() KeyMembers {
	d.tuple(2)
	return KeyMembers{d.text(), d.scoredList()}
}

func (d *decoder) rankScore() RankScore {
	d.tuple(2)
	return RankScore{d.int(), d.float()}
}

// Extreme selects the end of a sorted set from which members are popped.
type Extreme string

// The ends of a sorted set, by score.
const (
	Lowest  Extreme = "MIN"
	Highest Extreme = "MAX"
)

func (c *typedCall) extreme(e Extreme) *typedCall { return c.str(string(e)) }

// ZAddArgs holds the arguments of the ZAddArgs and ZAddArgsIncr methods.
type ZAddArgs struct {
	NX, XX, LT, GT bool // conditions, as in ZAddNX, ZAddXX, ZAddLT and ZAddGT
	Ch             bool // count changed members as well as new ones
	Members        []Z
}

func (c *typedCall) zAddArgs(a ZAddArgs) *typedCall {
	c.flag("NX", a.NX).flag("XX", a.XX).flag("LT", a.LT).flag("GT", a.GT).flag("CH", a.Ch)
	return c.skipEmpty(len(a.Members)).scored(a.Members)
}

func (c *typedCall) zAddIncr(a ZAddArgs) *typedCall {
	return c.nonEmpty(len(a.Members)).str("INCR").zAddArgs(a)
}

// ZRangeBy is a range of a sorted set. A score bound is "1.5", exclusive "(1.5", "-inf" or "+inf".
// A lexical bound is "[a", exclusive "(a", "-" or "+".
type ZRangeBy struct {
	Min, Max      string
	Offset, Count int64 // a Count of 0 means all
}

// bound appends a range bound. It rejects an empty one, which servers would read as a score of 0.
func (c *typedCall) bound(s string) *typedCall {
	if s == "" {
		return c.reject("a bound of the range is empty")
	}
	return c.str(s)
}

func (c *typedCall) zRangeBy(by ZRangeBy) *typedCall {
	return c.bound(by.Min).bound(by.Max).limit(by.Offset, by.Count)
}

func (c *typedCall) zRevRangeBy(by ZRangeBy) *typedCall {
	return c.bound(by.Max).bound(by.Min).limit(by.Offset, by.Count)
}

// ZRangeArgs selects a range of a sorted set. Start and Stop are ranks, or with ByScore or ByLex
// they are bounds as in [ZRangeBy].
type ZRangeArgs struct {
	Key            string
	Start, Stop    string // in the order of the result: with Rev, Start is the higher score or member
	ByScore, ByLex bool
	Rev            bool
	Offset, Count  int64 // with ByScore or ByLex; a Count of 0 means all
}

func (c *typedCall) zRangeArgs(a ZRangeArgs) *typedCall {
	if !a.ByScore && !a.ByLex && (a.Offset != 0 || a.Count != 0) {
		return c.reject("Offset and Count need ByScore or ByLex")
	}
	c.str(a.Key).bound(a.Start).bound(a.Stop).flag("BYSCORE", a.ByScore).flag("BYLEX", a.ByLex)
	return c.flag("REV", a.Rev).limit(a.Offset, a.Count)
}

// Aggregate is how ZInter and ZUnion combine scores. The zero value means AggregateSum.
type Aggregate string

// The ways to combine scores. AggregateCount needs Redis 8.8.
const (
	AggregateSum   Aggregate = "SUM"
	AggregateMin   Aggregate = "MIN"
	AggregateMax   Aggregate = "MAX"
	AggregateCount Aggregate = "COUNT"
)

// ZStore is the input of ZInter and ZUnion.
type ZStore struct {
	Keys      []string
	Weights   []float64 // none, or one factor per key
	Aggregate Aggregate
}

func (c *typedCall) zStore(a ZStore) *typedCall {
	c.nonEmpty(len(a.Keys)).count(len(a.Keys)).strs(a.Keys).flag("WEIGHTS", len(a.Weights) > 0)
	for _, w := range a.Weights {
		c.float(w)
	}
	return c.strOption("AGGREGATE", string(a.Aggregate))
}
