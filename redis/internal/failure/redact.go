package failure

import (
	"slices"
	"strings"

	"github.com/fdengine/fullduplex/internal/proxycode"
)

// standardCodes are the error codes that servers define. Any other code may be data: a script can
// return whatever it likes as an error.
var standardCodes = strings.Fields(`ASK BUSY BUSYGROUP BUSYKEY CLUSTERDOWN CROSSSLOT DENIED ERR EXECABORT INPROG
	INVALIDOBJ IOERR LOADING MASTERDOWN MISCONF MOVED NOAUTH NOGOODSLAVE NOGROUP NOMASTERLINK NOPERM NOPROTO NOQUORUM
	NOREPLICAS NOSCRIPT NOTBUSY OOM READONLY REDIRECT TRYAGAIN UNBLOCKED UNKILLABLE WRONGPASS WRONGTYPE`)

// fixedAuthError reports whether frame is a standard authentication error that does not echo the
// request. Such a text must not be redacted: the masked part of a well-known text would reveal the
// password.
func fixedAuthError(frame []byte) bool {
	switch strings.TrimRight(string(frame[1:]), ".\r\n") {
	case "WRONGPASS invalid username-password pair or user is disabled", "WRONGPASS invalid username-password pair",
		"ERR WRONGPASS invalid username-password pair",
		"NOAUTH Authentication required", "ERR invalid password", "ERR Client sent AUTH, but no password is set":
		return true
	}
	return false
}

// insideWord reports whether there is an ASCII letter on both sides of offset i.
func insideWord(text string, i int) bool {
	letter := func(c byte) bool { return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' }
	return i > 0 && i < len(text) && letter(text[i-1]) && letter(text[i])
}

// Redact masks secret in text. It also masks long substrings of secret, because servers truncate
// the arguments that they echo and replace line ends with spaces. It keeps at most 4 KiB of text,
// to bound the search.
func Redact(text, secret string) string {
	text = text[:min(len(text), 4096)]
	secret = strings.NewReplacer("\r", " ", "\n", " ").Replace(secret)
	least := min(8, len(secret)) // shortest substring of secret that is masked
	var b strings.Builder
	for whole := text; len(text) > 0; {
		n := 0
		for n < len(text) && strings.Contains(secret, text[:n+1]) {
			n++
		}
		// A short match is not masked if it starts or ends inside a word: the reader could guess
		// the missing letters, and so the secret.
		at := len(whole) - len(text)
		if n >= least && (n >= 8 || !insideWord(whole, at) && !insideWord(whole, at+n)) {
			b.WriteString("***")
		} else {
			n = 1
			b.WriteByte(text[0])
		}
		text = text[n:]
	}
	return b.String()
}

// ParseRedacted is like [Parse], but masks secret in the result. secret may be empty.
func ParseRedacted(frame []byte, secret string) *Reply {
	e := Parse(frame)
	if e != nil && secret != "" && !fixedAuthError(frame) {
		e.Message = Redact(e.Message, secret)
		// A known code never echoes the password, even if a short password happens to be part of
		// it.
		listed := slices.ContainsFunc(Refusals, func(r refusal) bool { return r.Code == e.Code })
		if !listed && !Permanent(&Reply{Code: e.Code}) && !proxycode.Is(e.Code) {
			e.Code = Redact(e.Code, secret)
		}
	}
	return e
}

// SafeCode returns a standard code unchanged and "_OTHER" for any other, for use in telemetry.
func SafeCode(code string) string {
	if slices.Contains(standardCodes, code) {
		return code
	}
	return "_OTHER"
}

// Reword returns an error with the given text that wraps cause.
func Reword(cause error, text string) error { return &redactedError{cause, text} }

type redactedError struct {
	cause error
	text  string
}

func (e *redactedError) Error() string { return e.text }

func (e *redactedError) Unwrap() error { return e.cause }
