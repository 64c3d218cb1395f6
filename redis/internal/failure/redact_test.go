package failure

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRedactMasksOnlyQuotations(t *testing.T) {
	for _, tc := range []struct{ text, secret, want string }{
		{"ERR unknown 'x', with args: 'abc'", "abc", "ERR unknown 'x', with args: '***'"},
		{"ERR '0123456789abcdef' 'x'", "0123456789abcdef0123456789abcdef", "ERR '***' 'x'"},
		{"ERR 0123456 is not enough", "0123456789", "ERR 0123456 is not enough"},
		{"ERR 01234567 is", "0123456789", "ERR *** is"},
		{"a a", "a", "*** ***"},
		{"one two three", "one\r\ntwo three", "one***"},
		{"one  two three", "one\r\ntwo three", "***"},
		{"", "x", ""},
	} {
		require.Equal(t, tc.want, Redact(tc.text, tc.secret), tc.text)
	}
	e := ParseRedacted([]byte("-ERR "+strings.Repeat("0123456x", 1<<17)+"\r\n"), strings.Repeat("01234567890", 100))
	require.Len(t, e.Message, 4096, "the search is bounded")
}

// A server's fixed messages are not masked, because masking would reveal the secret: "inv***lid
// usern***me-p***ssword" shows that the password is "a".
func TestRedactKeepsFixedText(t *testing.T) {
	for text, secrets := range map[string][]string{
		"WRONGPASS invalid username-password pair or user is disabled.": {"a", "user", "password1"},
		"NOAUTH Authentication required.":                               {"a", "required"},
		"ERR max number of clients reached":                             {"a", "client"},
	} {
		for _, secret := range secrets {
			frame := []byte("-" + text + "\r\n")
			require.Equal(t, Parse(frame), ParseRedacted(frame, secret))
		}
	}
}

func TestParseRedactedMasksUnknownCodes(t *testing.T) {
	for _, tc := range []struct {
		frame, secret string
		want          *Reply
	}{
		{"-HUNTER2 is wrong", "HUNTER2", &Reply{"***", "is wrong"}},
		{"-LOADING 'LOADING'", "LOADING", &Reply{"LOADING", "'***'"}},
		{"-NOPERM 'NOPERM'", "NOPERM", &Reply{"NOPERM", "'***'"}},
		{"-ERR no secret", "", &Reply{"ERR", "no secret"}},
		{"+HUNTER2", "HUNTER2", nil},
	} {
		require.Equal(t, tc.want, ParseRedacted([]byte(tc.frame+"\r\n"), tc.secret), tc.frame)
	}
}

func TestSafeCodeHidesScriptData(t *testing.T) {
	for _, row := range Refusals {
		require.Equal(t, row.Code, SafeCode(row.Code))
	}
	require.Equal(t, "_OTHER", SafeCode("ALICE"))
}

func TestRewordKeepsTheCause(t *testing.T) {
	err := Reword(io.EOF, "masked")
	require.EqualError(t, err, "masked")
	require.ErrorIs(t, err, io.EOF)
}
