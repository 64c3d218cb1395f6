package beanstalk

import (
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const maxID = math.MaxUint64

// requests lists a call of every encoder with its largest arguments, and the expected output.
var requests = []struct {
	want string
	make func(dst []byte) ([]byte, error)
}{
	{"put 4294967295 4294967295 4294967295 3\r\na\r\n\r\n", func(d []byte) ([]byte, error) {
		return AppendPut(d, math.MaxUint32, math.MaxUint32, math.MaxUint32, []byte("a\r\n")), nil
	}},
	{"put 0 0 0 0\r\n\r\n", func(d []byte) ([]byte, error) { return AppendPut(d, 0, 0, 0, nil), nil }},
	{"use a/b\r\n", func(d []byte) ([]byte, error) { return AppendTubeCommand(d, "use", "a/b") }},
	{"pause-tube a/b 60\r\n", func(d []byte) ([]byte, error) { return AppendTubeCommand(d, "pause-tube", "a/b", 60) }},
	{"reserve\r\n", func(d []byte) ([]byte, error) { return AppendCommand(d, "reserve"), nil }},
	{"delete 18446744073709551615\r\n", func(d []byte) ([]byte, error) { return AppendCommand(d, "delete", maxID), nil }},
	{"release 1 2 3\r\n", func(d []byte) ([]byte, error) { return AppendCommand(d, "release", 1, 2, 3), nil }},
}

func TestEncodersAppendWithoutAllocating(t *testing.T) {
	for _, r := range requests {
		got, err := r.make([]byte("before"))
		require.NoError(t, err)
		require.Equal(t, "before"+r.want, string(got))
		buf := make([]byte, 0, 256)
		require.Zero(t, testing.AllocsPerRun(20, func() { buf, _ = r.make(buf[:0]) }), r.want)
	}
	put := AppendPut(nil, math.MaxUint32, math.MaxUint32, math.MaxUint32, make([]byte, 12345))
	require.LessOrEqual(t, len(put)-12345, MaxOverhead)
}

// The server would read a name that contains a space or a line ending as a second request or as a
// body.
func TestInvalidTubeNameIsRejectedWithoutOutput(t *testing.T) {
	bad := []string{
		"", "-a", "a b", "a\r\nput 0 0 1 1", "a\n", "a\r", "a\x00", "ä", "a\xff", "a*", "a,b", "a:b", "a%b", "a\tb", strings.Repeat("a", MaxName+1), strings.Repeat("a", 1<<16),
	}
	for _, name := range bad {
		got, err := AppendTubeCommand([]byte("before"), "use", name, 1)
		var ne *NameError
		require.ErrorAs(t, err, &ne, "%q", name)
		require.LessOrEqual(t, len(ne.Name), MaxName+1)
		require.Equal(t, "before", string(got))
		require.False(t, validName([]byte(name)))
	}
	for _, name := range []string{"a", "0", "a-", "+/;.$_()-9", strings.Repeat("Z", MaxName)} {
		require.NoError(t, CheckName(name))
		require.True(t, validName([]byte(name)))
	}
	require.Zero(t, testing.AllocsPerRun(20, func() { _ = CheckName("a-good-name") }))
}
