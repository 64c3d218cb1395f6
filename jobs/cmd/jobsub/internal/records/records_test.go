package records

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func FuzzReadersAgreeWithTheStandardWriters(f *testing.F) {
	for _, seed := range []string{"", " a ", "\"\n,\"\"", "\\\"]}\x01é", "T\n\na;b\n1;\"2\" \n", `[1,{"a":2}]`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		o := TableOptions{Limit: 20, Windows1252: true, Notice: func(string) {}}
		for r, err := NewTable(strings.NewReader(value), o); err == nil; {
			var rec Record
			rec, err = r.Next()
			require.True(t, err != nil || rec.Err != nil || json.Valid(rec.Data))
		}
		if !utf8.ValidString(value) || strings.Contains(value, "\r") {
			return
		}
		var text bytes.Buffer
		require.NoError(t, csv.NewWriter(&text).WriteAll([][]string{{"a", "b", "c"}, {value, "1", value}}))
		o.Limit, o.Windows1252 = 1<<30, false
		table, err := NewTable(iotest.OneByteReader(&text), o)
		require.NoError(t, err)
		want := map[string]string{"a": value, "b": "1", "c": value}
		array, err := json.MarshalIndent([]map[string]string{want}, "", " ")
		require.NoError(t, err)
		for _, r := range []Reader{table, NewJSON(bytes.NewReader(array), o.Limit)} {
			rec, err := r.Next()
			require.NoError(t, err)
			var got map[string]string
			require.NoError(t, json.Unmarshal(rec.Data, &got))
			require.Equal(t, want, got)
			_, err = r.Next()
			require.ErrorIs(t, err, io.EOF)
		}
	})
}

func TestAnOverlongRecordIsSkippedInBoundedMemory(t *testing.T) {
	long := strings.Repeat(",", tally.Count(512<<10, 1<<20))
	table, err := NewTable(strings.NewReader("a\n\""+long+`"`+long+"\nx"), TableOptions{Delimiter: ',', HeaderLine: 1, Limit: 100})
	require.NoError(t, err)
	for _, r := range []Reader{table, NewJSON(strings.NewReader(`["`+long+`",{"a":"x"}]`), 100)} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		rec, err := r.Next()
		runtime.ReadMemStats(&after)
		require.NoError(t, err)
		require.ErrorIs(t, rec.Err, ErrTooLong)
		require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(len(long)/4))
		rec, err = r.Next()
		require.NoError(t, err)
		require.Equal(t, `{"a":"x"}`, string(rec.Data))
	}
}

func TestTableReadsTheSameWithoutChecksum(t *testing.T) {
	read := func(text string, noSum bool) (all []string) {
		notice := func(s string) { all = append(all, s) }
		r, err := NewTable(strings.NewReader(text), TableOptions{Delimiter: ',', HeaderLine: 1, Limit: 1000, NoSum: noSum, Notice: notice})
		for err == nil {
			var rec Record
			rec, err = r.Next()
			notice(fmt.Sprint(rec.Number, string(rec.Data), rec.Err, err))
		}
		return all
	}
	pieces := []string{`"`, `,"`, `",`, "\"\n", `""`, ",", "\n", "\r", "\r\n", " ", "é", strings.Repeat("x", 511)}
	random := rand.New(rand.NewPCG(1, 1))
	for range tally.Count(75, 3000) {
		text := "a,b\n"
		for range 20 {
			text += pieces[random.IntN(len(pieces))]
		}
		require.Equal(t, read(text, false), read(text, true), "%q", text)
	}
}
