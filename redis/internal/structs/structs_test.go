package structs

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"math/rand/v2"
	"net"
	"net/netip"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type (
	byteEnum   int8   // binary methods; MarshalBinary has a value receiver
	byteCount  uint8  // binary methods; MarshalBinary has a value receiver
	ptrCount   uint8  // binary methods with pointer receivers
	ptrColor   int    // marshals to a color name; pointer receivers
	ptrHex     uint16 // marshals to hex, which can look decimal; pointer receivers
	ptrTagged  string // marshals to text with a prefix; pointer receivers
	ptrBase64  string // marshals to base64, which can look like plain text; pointer receivers
	ptrSalted  string // marshals to different text each time; pointer receivers
	readsNames int    // has only UnmarshalText
	writesName int    // has only MarshalText
	namedByte  uint8  // has both binary methods, and a MarshalText whose digits can pass for binary
	writesOnly string // has only MarshalText
	writesByte uint8  // has only MarshalBinary
	writesLow  uint   // has only MarshalBinary, which writes the low byte
	flag       bool
	blob       []byte
	ptrPoint   struct{ X, Y int32 } // binary methods with pointer receivers
	halfText   struct{ N uint16 }   // has both binary methods, and a MarshalText meant for logs
)

func (v byteEnum) MarshalBinary() ([]byte, error)   { return []byte{byte(v)}, nil }
func (v *byteEnum) UnmarshalBinary(b []byte) error  { *v = byteEnum(b[0]); return nil }
func (v byteCount) MarshalBinary() ([]byte, error)  { return []byte{byte(v)}, nil }
func (v *byteCount) UnmarshalBinary(b []byte) error { *v = byteCount(b[0]); return nil }
func (v *ptrCount) MarshalBinary() ([]byte, error)  { return []byte{byte(*v)}, nil }
func (v *ptrCount) UnmarshalBinary(b []byte) error  { *v = ptrCount(b[0]); return nil }

var colorNames = []string{"red", "green", "blue"}

func (v *ptrColor) MarshalText() ([]byte, error) { return []byte(colorNames[*v]), nil }
func (v *ptrColor) UnmarshalText(b []byte) error {
	*v = ptrColor(slices.Index(colorNames, string(b)))
	if *v < 0 {
		return errors.New("no such color")
	}
	return nil
}

func (v *readsNames) UnmarshalText(b []byte) error { return (*ptrColor)(v).UnmarshalText(b) }
func (v writesOnly) MarshalText() ([]byte, error)  { return []byte("<" + v + ">"), nil }

func (v writesName) MarshalText() ([]byte, error)   { return []byte(colorNames[v]), nil }
func (v namedByte) MarshalText() ([]byte, error)    { return fmt.Append(nil, uint8(v)), nil }
func (v namedByte) MarshalBinary() ([]byte, error)  { return []byte{byte(v)}, nil }
func (v *namedByte) UnmarshalBinary(b []byte) error { *v = namedByte(b[0]); return nil }

func (v writesByte) MarshalBinary() ([]byte, error) { return []byte{byte(v)}, nil }
func (v writesLow) MarshalBinary() ([]byte, error)  { return []byte{byte(v)}, nil }

func (v *ptrHex) MarshalText() ([]byte, error) { return fmt.Appendf(nil, "%x", uint16(*v)), nil }
func (v *ptrHex) UnmarshalText(b []byte) error {
	n, err := strconv.ParseUint(string(b), 16, 16)
	*v = ptrHex(n)
	return err
}

func (v *ptrTagged) MarshalText() ([]byte, error) { return []byte("v:" + *v), nil }
func (v *ptrTagged) UnmarshalText(b []byte) error {
	*v = ptrTagged(strings.TrimPrefix(string(b), "v:"))
	return nil
}

func (v *ptrBase64) MarshalText() ([]byte, error) {
	return base64.StdEncoding.AppendEncode(nil, []byte(*v)), nil
}
func (v *ptrBase64) UnmarshalText(b []byte) error {
	b, err := base64.StdEncoding.AppendDecode(nil, b)
	*v = ptrBase64(b)
	return err
}

func (v *ptrSalted) MarshalText() ([]byte, error) {
	return fmt.Appendf(nil, "%d$%s", rand.Uint64(), *v), nil
}
func (v *ptrSalted) UnmarshalText(b []byte) error {
	_, text, ok := strings.Cut(string(b), "$")
	*v = ptrSalted(text)
	if !ok {
		return errors.New("no salt")
	}
	return nil
}

func (v *ptrPoint) MarshalBinary() ([]byte, error) { return binary.Append(nil, binary.BigEndian, v) }
func (v *ptrPoint) UnmarshalBinary(b []byte) error {
	_, err := binary.Decode(b, binary.BigEndian, v)
	return err
}

func (v halfText) MarshalText() ([]byte, error) { return fmt.Append(nil, "number ", v.N), nil }
func (v halfText) MarshalBinary() ([]byte, error) {
	return binary.BigEndian.AppendUint16(nil, v.N), nil
}
func (v *halfText) UnmarshalBinary(b []byte) error { v.N = binary.BigEndian.Uint16(b); return nil }

// storedHash returns the hash that a struct, or a pointer to one, is stored as.
func storedHash(value any) (map[string]string, error) {
	pairs, err := Pairs(reflect.Indirect(reflect.ValueOf(value)))
	hash := map[string]string{}
	for ; len(pairs) > 0; pairs = pairs[2:] {
		hash[textOf(pairs[0])] = textOf(pairs[1])
	}
	return hash, err
}

// readHash reads a hash into a new struct of type t.
func readHash(t reflect.Type, hash map[string]string) (reflect.Value, error) {
	v := reflect.New(t).Elem()
	return v, Scan(v, hash)
}

// fieldValues lists generators of random field values. old is the form in which release 3b88ee2
// stored the value, or nil if that release could not store it.
var fieldValues = []func(r *rand.Rand) (value, old any){
	func(r *rand.Rand) (any, any) { n := int64(r.Uint64()); return n, n },
	func(r *rand.Rand) (any, any) { n := r.Uint64(); return n, n },
	func(r *rand.Rand) (any, any) { n := r.Float32() * 1e9; return n, n },
	func(r *rand.Rand) (any, any) { n := r.NormFloat64() / 1e7; return n, n },
	func(r *rand.Rand) (any, any) { b := r.IntN(2) == 0; return b, b },
	func(r *rand.Rand) (any, any) { s := someWord(r); return s, s },
	func(r *rand.Rand) (any, any) { b := []byte(someWord(r)); return b, b },
	func(r *rand.Rand) (any, any) { n := r.Int64(); return time.Duration(n), n },
	func(r *rand.Rand) (any, any) {
		at := time.Unix(r.Int64N(1<<33), r.Int64N(1e9)).UTC()
		return at, at.Format(time.RFC3339Nano)
	},
	func(r *rand.Rand) (any, any) { n := int8(r.Int()); return byteEnum(n), n },
	func(r *rand.Rand) (any, any) { n := byte(r.Int()); return byteCount(n), []byte{n} },
	func(r *rand.Rand) (any, any) { n := byte(r.Int()); return writesByte(n), []byte{n} },
	func(r *rand.Rand) (any, any) { n := 40 + r.IntN(30); return ptrCount(n), n },
	func(r *rand.Rand) (any, any) { n := r.IntN(5); return ptrColor(n), n },
	func(r *rand.Rand) (any, any) { n := r.IntN(3); return readsNames(n), n },
	func(r *rand.Rand) (any, any) { n := r.IntN(3); return writesName(n), colorNames[n] },
	func(r *rand.Rand) (any, any) { n := r.IntN(60); return namedByte(n), n },
	func(r *rand.Rand) (any, any) { n := r.IntN(300); return ptrHex(n), n },
	func(r *rand.Rand) (any, any) { s := someWord(r); return ptrTagged(s), s },
	func(r *rand.Rand) (any, any) { s := someWord(r); return ptrBase64(s), s },
	func(r *rand.Rand) (any, any) { s := someWord(r); return ptrSalted(s), s },
	func(r *rand.Rand) (any, any) {
		a := netip.AddrFrom4([4]byte{10, byte(r.Int()), 0, 1})
		return a, a.String()
	},
	func(r *rand.Rand) (any, any) { return flag(r.IntN(2) == 0), nil },
	func(r *rand.Rand) (any, any) { return blob(someWord(r) + "."), nil },
	func(r *rand.Rand) (any, any) { return ptrPoint{r.Int32(), r.Int32()}, nil },
	func(r *rand.Rand) (any, any) { return halfText{uint16(r.Int())}, nil },
	func(r *rand.Rand) (any, any) { return *big.NewInt(1 + r.Int64N(1e18)), nil },
	func(r *rand.Rand) (any, any) { return url.URL{Scheme: "https", Host: fmt.Sprint("h", r.Int())}, nil },
}

func someWord(r *rand.Rand) string {
	word := make([]byte, r.IntN(9))
	for i := range word {
		word[i] = "abcXYZ0123 \x00"[r.IntN(12)]
	}
	return string(word)
}

// randomStruct returns a value of a new random struct type. It adds to old the hash fields that
// release 3b88ee2 stored for that value.
func randomStruct(r *rand.Rand, prefix string, old map[string]string) (v reflect.Value, allOld bool) {
	var fields []reflect.StructField
	var values []reflect.Value
	allOld = true
	for i := range 1 + r.IntN(4) {
		name := fmt.Sprint("F", i)
		tag, pointers := name, r.IntN(5)/2
		var value reflect.Value
		if len(prefix) < 4 && r.IntN(6) == 0 {
			var innerOld bool
			value, innerOld = randomStruct(r, prefix+name, old)
			tag = name + ",inline"
			pointers = min(pointers, 1)
			allOld = allOld && innerOld
		} else {
			generated, stored := fieldValues[r.IntN(len(fieldValues))](r)
			old[prefix+name] = textOf(stored)
			value, allOld = reflect.ValueOf(generated), allOld && stored != nil
			if i > 0 && r.IntN(3) == 0 {
				tag += ",omitempty"
			}
		}
		for range pointers {
			p := reflect.New(value.Type())
			p.Elem().Set(value)
			value = p
		}
		if pointers > 0 && i > 0 && r.IntN(4) == 0 {
			value, allOld = reflect.Zero(value.Type()), false
		}
		fields = append(fields, reflect.StructField{Name: name, Type: value.Type(), Tag: reflect.StructTag(`redis:"` + tag + `"`)})
		values = append(values, value)
	}
	v = reflect.New(reflect.StructOf(fields)).Elem()
	for i, value := range values {
		v.Field(i).Set(value)
	}
	return v, allOld
}

func TestGeneratedStructsRoundTrip(t *testing.T) {
	for seed := range uint64(800) {
		old := map[string]string{}
		v, allOld := randomStruct(rand.New(rand.NewPCG(seed, 39)), "", old)
		hash, err := storedHash([]any{v.Interface(), v.Addr().Interface()}[seed%2])
		require.NoError(t, err, "seed %d", seed)
		hashes := []map[string]string{hash}
		if allOld {
			hashes = append(hashes, old)
		}
		for _, hash := range hashes {
			back, err := readHash(v.Type(), hash)
			require.NoError(t, err, "seed %d", seed)
			require.Equal(t, v.Interface(), back.Interface(), "seed %d: %q", seed, hash)
		}
	}
}

func TestStoredFormsOfFields(t *testing.T) {
	at := time.Date(1800, 1, 2, 3, 4, 5, 0, time.UTC)
	for _, c := range []struct {
		value  any
		stored string
		others []string // forms in which go-redis or other programs store the value
	}{
		{byteEnum(2), "2", []string{"\x02"}},
		{writesByte(50), "2", nil},
		{writesByte(2), "\x02", nil},
		{writesByte(200), "\xc8", []string{"200"}},
		{writesLow(0), "\x00", nil},
		{writesLow(258), "258", nil},
		{ptrColor(1), "green", []string{"1"}},
		{ptrHex(16), "16", nil},
		{ptrHex(26), "1a", []string{"26"}},
		{ptrTagged("x"), "v:x", []string{"x"}},
		{ptrBase64("test"), "test", nil},
		{readsNames(2), "2", []string{"blue"}},
		{float32(0.1), "0.1", []string{"0.10000000149011612"}},
		{netip.MustParseAddr("10.0.0.1"), "10.0.0.1", []string{"\x0a\x00\x00\x01"}},
		{netip.MustParseAddr("2001:db8::1"), "2001:db8::1", []string{"2001:DB8:0:0:0:0:0:1"}},
		{net.ParseIP("10.0.0.1"), "10.0.0.1", []string{string(net.ParseIP("10.0.0.1"))}},
		{at, "1800-01-02T03:04:05Z", nil},
	} {
		typ := reflect.StructOf([]reflect.StructField{{Name: "F", Type: reflect.TypeOf(c.value), Tag: `redis:"f"`}})
		v := reflect.New(typ).Elem()
		v.Field(0).Set(reflect.ValueOf(c.value))
		if c.value == any(at) {
			v.Field(0).Set(reflect.ValueOf(at.In(time.FixedZone("LMT", 3208)))) // RFC 3339 cannot express this offset
		}
		hash, err := storedHash(v.Interface())
		require.NoError(t, err)
		require.Equal(t, c.stored, hash["f"], "%T", c.value)
		for _, text := range append(c.others, c.stored) {
			back, err := readHash(typ, map[string]string{"f": text})
			require.NoError(t, err, "%T %q", c.value, text)
			require.Equal(t, c.value, back.Field(0).Interface(), "%q", text)
		}
	}
}

// A field that is tagged inline and has a name is stored as one value if its type has no tagged
// fields.
func TestInlineDropsNoValue(t *testing.T) {
	type event struct {
		At time.Time `redis:"at,inline"`
	}
	want := event{time.Unix(0, 0).UTC()}
	hash, err := storedHash(want)
	require.NoError(t, err)
	require.Equal(t, map[string]string{"at": "1970-01-01T00:00:00Z"}, hash)
	back, err := readHash(reflect.TypeFor[event](), hash)
	require.NoError(t, err)
	require.Equal(t, want, back.Interface())

	_, err = storedHash(struct {
		P struct{ X int } `redis:"p.,inline"`
	}{})
	require.ErrorContains(t, err, "tags on its fields")
}

func TestValuesThatWouldChangeAreRefused(t *testing.T) {
	type twice struct {
		A int `redis:"n"`
		B int `redis:"n"`
	}
	type loop struct {
		Next *loop `redis:",inline"`
	}
	type nested struct {
		T twice `redis:"t"`
	}
	for want, value := range map[string]any{
		"two different values": twice{1, 2}, "contains itself": loop{}, "inline": nested{},
	} {
		_, err := storedHash(value)
		require.ErrorContains(t, err, want)
	}
	type oneWay struct {
		W writesOnly `redis:"w"`
		C ptrColor   `redis:"c"`
		H halfText   `redis:"h"`
	}
	_, err := readHash(reflect.TypeFor[oneWay](), map[string]string{"w": "<x>"})
	require.ErrorContains(t, err, "needs a method UnmarshalText")
	_, err = readHash(reflect.TypeFor[oneWay](), map[string]string{"h": "number 5"})
	require.ErrorContains(t, err, "needs a method UnmarshalText")
	_, err = readHash(reflect.TypeFor[oneWay](), map[string]string{"c": "pink"})
	require.ErrorContains(t, err, "no such color")
}

func TestValueThatCannotBeReadBackIsRefused(t *testing.T) {
	_, err := storedHash(holder[writesLow]{'2' + 256})
	require.ErrorContains(t, err, "UnmarshalBinary")
}

// holder is a struct with one field of any type.
type holder[T any] struct {
	V T `redis:"v"`
}

// readValue reads text into a field of type T.
func readValue[T any](text string) (T, error) {
	var h holder[T]
	err := Scan(reflect.ValueOf(&h).Elem(), map[string]string{"v": text})
	return h.V, err
}

type (
	color   int     // marshals to a color name; MarshalText has a value receiver
	tenths  int     // marshals to text that is a different number
	percent float64 // has both binary methods, and a MarshalText that writes 100 times the value
)

func (v percent) MarshalText() ([]byte, error)   { return fmt.Append(nil, float64(100*v)), nil }
func (v percent) MarshalBinary() ([]byte, error) { return binary.Append(nil, binary.BigEndian, v) }
func (v *percent) UnmarshalBinary(b []byte) error {
	_, err := binary.Decode(b, binary.BigEndian, v)
	return err
}

func (v color) MarshalText() ([]byte, error)  { return []byte(colorNames[v]), nil }
func (v *color) UnmarshalText(b []byte) error { return (*ptrColor)(v).UnmarshalText(b) }
func (v tenths) MarshalText() ([]byte, error) { return fmt.Appendf(nil, "%d.%d", v/10, v%10), nil }
func (v *tenths) UnmarshalText(b []byte) error {
	var whole, part tenths
	_, err := fmt.Sscanf(string(b), "%d.%d", &whole, &part)
	*v = 10*whole + part
	return err
}

// In a map or an argument list, a numeric type is stored as a plain number even if it has
// MarshalText.
func TestBareNumberIsReadIfUnambiguous(t *testing.T) {
	level, err := readValue[slog.Level](textOf(slog.LevelWarn))
	require.NoError(t, err)
	require.Equal(t, slog.LevelWarn, level)
	c, err := readValue[*color](textOf(color(2)))
	require.NoError(t, err)
	require.Equal(t, color(2), *c)

	_, err = readValue[color]("7")
	require.ErrorContains(t, err, "no such color")
	_, err = readValue[tenths]("15")
	require.Error(t, err, "it may be 1.5 or 15.0")
	_, err = readValue[percent]("300")
	require.Error(t, err, "earlier releases stored 3 like this")
}

// These types embed a marshaler, add a field, and declare their own methods for only one of the
// text and binary forms.
type (
	notedTime struct {
		time.Time
		Note string
	}
	notedText struct { // its own methods have pointer receivers
		time.Time
		note string
	}
	notedWord struct { // the promoted UnmarshalText accepts anything
		word
		Note string
	}
	word    string
	twoWays struct { // its text methods are promoted from time.Time
		time.Time
		writesByte
	}
)

func (v twoWays) MarshalBinary() ([]byte, error) { return json.Marshal([]any{v.Time, v.writesByte}) }
func (v *twoWays) UnmarshalBinary(b []byte) error {
	return json.Unmarshal(b, &[]any{&v.Time, &v.writesByte})
}

func (v notedTime) MarshalBinary() ([]byte, error) { return json.Marshal([]any{v.Time, v.Note}) }
func (v *notedTime) UnmarshalBinary(b []byte) error {
	return json.Unmarshal(b, &[]any{&v.Time, &v.Note})
}
func (v *notedText) MarshalText() ([]byte, error) { // the output differs on each call
	return json.Marshal([]any{v.Time, v.note, rand.Int()})
}
func (v *notedText) UnmarshalText(b []byte) error  { return json.Unmarshal(b, &[]any{&v.Time, &v.note}) }
func (v notedWord) MarshalBinary() ([]byte, error) { return json.Marshal([]any{v.word, v.Note}) }
func (v *notedWord) UnmarshalBinary(b []byte) error {
	return json.Unmarshal(b, &[]any{&v.word, &v.Note})
}
func (v word) MarshalText() ([]byte, error)  { return []byte(v), nil }
func (v *word) UnmarshalText(b []byte) error { *v = word(b); return nil }

// requireRoundTrip checks that a struct reads back unchanged, and returns its hash.
func requireRoundTrip(t *testing.T, value any) map[string]string {
	t.Helper()
	hash, err := storedHash(value)
	require.NoError(t, err)
	back, err := readHash(reflect.TypeOf(value), hash)
	require.NoError(t, err)
	require.Equal(t, value, back.Interface())
	return hash
}

func TestPromotedMarshalerDropsNoField(t *testing.T) {
	const released = "1970-01-01T00:00:05Z"
	at := time.Unix(5, 0).UTC()
	type wrapped struct{ notedTime }
	requireRoundTrip(t, holder[notedTime]{notedTime{at, "n"}})
	requireRoundTrip(t, holder[*wrapped]{&wrapped{notedTime{at, "n"}}})
	requireRoundTrip(t, holder[notedText]{notedText{at, "n"}})
	requireRoundTrip(t, holder[twoWays]{twoWays{at, 7}})
	require.Equal(t, released, requireRoundTrip(t, holder[notedTime]{notedTime{Time: at}})["v"])

	type promotedOnly struct {
		time.Time
		cached string
	}
	hash, err := storedHash(holder[promotedOnly]{promotedOnly{at.In(time.FixedZone("", 0)), "c"}})
	require.NoError(t, err)
	require.Equal(t, released, hash["v"])

	_, err = storedHash(holder[notedWord]{notedWord{"w", "n"}})
	require.ErrorContains(t, err, "would lose its field Note")
}

// An outer field hides an inlined one of the same name, which must then be zero or equal to it.
func TestOuterFieldHidesAnInlinedOne(t *testing.T) {
	type base struct {
		ID string `redis:"id"`
		N  int    `redis:"n"`
	}
	type outer struct {
		base `redis:",inline"`
		ID   string `redis:"id,omitempty"`
	}
	_, err := storedHash(outer{base: base{ID: "a"}})
	require.ErrorContains(t, err, "an outer field has the same name")
	require.Equal(t, map[string]string{"id": "b", "n": "1"}, requireRoundTrip(t, outer{base{N: 1}, "b"}))
	require.Equal(t, map[string]string{"n": "1"}, requireRoundTrip(t, outer{base: base{N: 1}}))
	hash, err := storedHash(outer{base{ID: "a"}, "a"})
	require.NoError(t, err, "equal values")
	require.Equal(t, map[string]string{"id": "a", "n": "0"}, hash)

	hash, err = storedHash(struct {
		Text   string `redis:"v,omitempty"`
		Number int    `redis:"v,omitempty"`
	}{Number: 1})
	require.NoError(t, err, "alternatives on one level")
	require.Equal(t, map[string]string{"v": "1"}, hash)
}

// Without a name in the tag, a value that has no fields to inline is stored under its Go name.
func TestInlineWithoutANameDropsNoValue(t *testing.T) {
	type point struct{ X int }
	type event struct {
		time.Time `redis:",inline"`
		point     `redis:",inline"`
		Where     point `redis:",inline"`
		N         int   `redis:"n"`
	}
	require.Equal(t, map[string]string{"Time": "1970-01-01T00:00:05Z", "n": "0"}, requireRoundTrip(t, event{Time: time.Unix(5, 0).UTC()}))
	require.Equal(t, map[string]string{"n": "1"}, requireRoundTrip(t, event{N: 1}))
	for _, value := range []event{{Where: point{1}}, {point: point{1}}} {
		_, err := storedHash(value)
		require.ErrorContains(t, err, "tags on its fields")
	}
	hash, err := storedHash(struct {
		Extra map[string]string `redis:",inline"`
		Where *point            `redis:",inline"`
	}{map[string]string{}, new(point)})
	require.NoError(t, err, "empty values")
	require.Empty(t, hash)
}

// As in earlier releases and go-redis, a tag with neither a name nor inline excludes its field.
func TestTagWithoutNameExcludesField(t *testing.T) {
	type record struct {
		holder[int] `redis:",omitempty"`
		Misspelled  holder[int] `redis:",inlined"`
		Name        string      `redis:",omitempty"`
		N           int         `redis:"n"`
	}
	hash, err := storedHash(record{holder[int]{1}, holder[int]{2}, "a", 3})
	require.NoError(t, err)
	require.Equal(t, map[string]string{"n": "3"}, hash)
	back, err := readHash(reflect.TypeFor[record](), map[string]string{"v": "1", "Name": "a", "n": "3"})
	require.NoError(t, err)
	require.Equal(t, record{N: 3}, back.Interface())
}
