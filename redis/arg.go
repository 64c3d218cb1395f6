package redis

import (
	"bytes"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/proto/resp"
)

// args are the arguments of a command, encoded as they are added, so that submitting copies one
// piece of memory. Only large ones stay where they are until then.
type args struct {
	enc    []byte
	more   *moreArgs // nil: there is nothing of that
	n      int32
	worded bool // the first one is text
}

// moreArgs is what few commands have. It lies apart, so that the others are small.
type moreArgs struct {
	large  []largeArg    // payloads that enc only has room for
	bad    error         // arguments that cannot be sent
	waited time.Duration // for the last lookup; it counts against the timeout
	order  *replyOrder   // set while the command is in a pipeline with exposed reads
}

// others is more, made if need be.
func (a *args) others() *moreArgs {
	if a.more == nil {
		a.more = new(moreArgs)
	}
	return a.more
}

// refuse says that the command cannot be sent.
func (a *args) refuse(err error) { a.others().bad = errors.Join(a.others().bad, err) }

func (a *args) larges() []largeArg {
	if a.more == nil {
		return nil
	}
	return a.more.large
}

func (a *args) count() int { return int(a.n) }

// largeArg is the payload that belongs at enc[at:].
type largeArg struct {
	at int
	s  string
	b  []byte
}

// largeFrom is the size in bytes from which an argument is not copied when it is added.
const largeFrom = 16 << 10

func (a *args) addLarge(size int, l largeArg) {
	a.enc = append(strconv.AppendInt(append(a.enc, '$'), int64(size), 10), "\r\n\r\n"...)
	more := a.others()
	more.large = append(more.large, largeArg{})
	last := &more.large[len(more.large)-1] // copying l whole would stall on its recent stores
	last.at, last.s, last.b = len(a.enc)-2, l.s, l.b
}

// appendTo appends the request.
func (a *args) appendTo(dst []byte) []byte { return a.appendWith(dst, a.larges()) }

// appendWith appends the request with only the given payloads.
func (a *args) appendWith(dst []byte, large []largeArg) []byte {
	dst = resp.AppendArrayHeader(dst, int(a.n))
	from := 0
	for _, l := range large {
		dst = append(append(append(dst, a.enc[from:l.at]...), l.s...), l.b...)
		from = l.at
	}
	return append(dst, a.enc[from:]...)
}

// bytes is argument at, which must be there. It belongs to the command; a large one is copied.
func (a *args) bytes(at int) []byte {
	var c argCursor
	return c.seek(a, at)
}

// argCursor remembers a position in args, so that reading them in ascending order takes linear time.
type argCursor struct{ index, pos, large int }

// seek is args.bytes.
func (c *argCursor) seek(a *args, at int) []byte {
	if at < c.index {
		*c = argCursor{}
	}
	for large := a.larges(); ; c.index++ {
		size, from := 0, c.pos+1 // after the dollar
		for ; a.enc[from] != '\r'; from++ {
			size = size*10 + int(a.enc[from]-'0')
		}
		from += 2
		if c.large < len(large) && large[c.large].at == from {
			if c.index == at {
				return append([]byte(large[c.large].s), large[c.large].b...)
			}
			c.large, size = c.large+1, 0
		}
		if c.index == at {
			return a.enc[from : from+size : from+size]
		}
		c.pos = from + size + 2
	}
}

// appendUpper appends text in capitals; nil when it does not fit or has the separator of the table.
func appendUpper(dst, text []byte) []byte {
	if len(dst)+len(text) > cap(dst) || bytes.IndexByte(text, '|') >= 0 {
		return nil
	}
	for _, c := range text {
		if 'a' <= c && c <= 'z' {
			c -= 'a' - 'A'
		}
		dst = append(dst, c)
	}
	return dst
}

// isWord reports whether text is word in any letter case.
func isWord(text []byte, word string) bool {
	return len(text) == len(word) && strings.EqualFold(string(text), word)
}
