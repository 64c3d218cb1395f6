package redis

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/fdengine/fullduplex/pool"
)

// standardCodes are the error codes that servers define. Any other code may be data: a script can
// return whatever it likes as an error.
var standardCodes = strings.Fields(`ASK BUSY BUSYGROUP BUSYKEY CLUSTERDOWN CROSSSLOT DENIED ERR EXECABORT INPROG
	INVALIDOBJ IOERR LOADING MASTERDOWN MISCONF MOVED NOAUTH NOGOODSLAVE NOGROUP NOMASTERLINK NOPERM NOPROTO NOQUORUM
	NOREPLICAS NOSCRIPT NOTBUSY OOM READONLY REDIRECT TRYAGAIN UNBLOCKED UNKILLABLE WRONGPASS WRONGTYPE`)

// fixedAuthError reports whether frame is an authentication error that quotes nothing. Masking a
// part of such a well-known text would reveal the password.
func fixedAuthError(frame []byte) bool {
	switch strings.TrimRight(string(frame[1:]), ".\r\n") {
	case "WRONGPASS invalid username-password pair or user is disabled", "WRONGPASS invalid username-password pair",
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

// safeCode returns the code of the error reply in err for telemetry, or "" if there is none.
func safeCode(err error) string {
	e, ok := errors.AsType[*ServerError](err)
	switch {
	case !ok:
		return ""
	case slices.Contains(standardCodes, e.Code):
		return e.Code
	}
	return "_OTHER"
}

// SafeName is the name of the command in spans and metrics: the first word of Name, up to 64 bytes.
// A whole command line that was passed as the name by mistake thus keeps its arguments private.
func (c *Cmd) SafeName() string {
	name := c.Name()
	name = name[:min(len(name), 64)]
	if i := strings.IndexFunc(name, func(r rune) bool { return r <= ' ' || r > '~' }); i >= 0 {
		return name[:i]
	}
	return name
}

// onConnect runs Options.OnConnect. Its error reaches logs and Stats, so the text of an error reply
// ends where the server starts quoting; errors.As still finds the whole reply.
func (c *Client) onConnect(ctx context.Context, conn *pool.Conn) error {
	err := c.connected(ctx, conn)
	if e, ok := errors.AsType[*ServerError](err); ok {
		if i := strings.IndexAny(e.Message, "'`\""); i >= 0 {
			return &redactedError{err, strings.ReplaceAll(err.Error(), e.Message, e.Message[:i]+"...")}
		}
	}
	return err
}

type redactedError struct {
	cause error
	text  string
}

func (e *redactedError) Error() string { return e.text }
func (e *redactedError) Unwrap() error { return e.cause }
