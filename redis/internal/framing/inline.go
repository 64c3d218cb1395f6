package framing

import (
	"bytes"
	"errors"
	"strconv"
	"strings"

	"github.com/fdengine/fullduplex/proto/resp"
)

// maxInline is the server's limit for an inline request, in bytes.
const maxInline = 64 << 10

var (
	// ErrHTTP reports an HTTP request. A web page can make a browser send one with commands in its body.
	ErrHTTP = errors.New("this is HTTP")

	errQuotes     = errors.New("unbalanced quotes in request")
	errInlineSize = errors.New("too big inline request")
)

// inline converts the inline request at the start of data to an array and appends it to out. It
// returns the length of the line, or 0 if it is incomplete.
func (f *Framer) inline(data []byte, out *Queue) (n int, err error) {
	end := bytes.IndexByte(data[f.pos:], '\n')
	if end < 0 {
		f.pos = len(data)
		if f.pos > min(maxInline, f.Limit) {
			err = errInlineSize
		}
		return 0, err
	}
	end, f.pos = f.pos+end, 0
	if end > min(maxInline, f.Limit) {
		return 0, errInlineSize
	}
	words, err := split(data[:end])
	if err != nil || len(words) == 0 {
		return end + 1, err
	}
	if bytes.EqualFold(words[0], []byte("POST")) || bytes.EqualFold(words[0], []byte("Host:")) {
		return 0, ErrHTTP
	}
	request := resp.AppendArrayHeader(nil, len(words))
	for _, word := range words {
		request = resp.AppendBulk(request, word)
	}
	out.Append(request)
	f.found(request)
	return end + 1, nil
}

// split splits an inline request into words. A quoted word may contain spaces, and a double-quoted
// one also C-style escapes.
func split(line []byte) (words [][]byte, err error) {
	const spaces = " \t\r\n\v\f"
	for {
		line = bytes.TrimLeft(line, spaces)
		if len(line) == 0 {
			return words, nil
		}
		word := []byte{}
		quote := byte(0)
		i := 0
		for ; i < len(line) && (quote != 0 || strings.IndexByte(spaces, line[i]) < 0); i++ {
			switch b := line[i]; {
			case quote == 0 && (b == '"' || b == '\''):
				quote = b
			case quote != 0 && b == quote:
				if i+1 < len(line) && strings.IndexByte(spaces, line[i+1]) < 0 {
					return nil, errQuotes
				}
				quote = 0
			case b == '\\' && i+1 < len(line) && (quote == '"' || quote == '\'' && line[i+1] == '\''):
				b, n := escape(line[i+1:])
				word = append(word, b)
				i += n
			default:
				word = append(word, b)
			}
		}
		if quote != 0 {
			return nil, errQuotes
		}
		words, line = append(words, word), line[i:]
	}
}

// escape decodes the escape sequence in s, which follows a backslash. It returns the byte and the
// length of the sequence.
func escape(s []byte) (b byte, n int) {
	if s[0] == 'x' && len(s) > 2 {
		if code, err := strconv.ParseUint(string(s[1:3]), 16, 8); err == nil {
			return byte(code), 3
		}
	}
	if i := strings.IndexByte("nrtba", s[0]); i >= 0 {
		return "\n\r\t\b\a"[i], 1
	}
	return s[0], 1
}
