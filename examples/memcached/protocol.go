package main

import (
	"bytes"
	"fmt"
	"strconv"

	"github.com/fdengine/fullduplex/fdengine"
)

// protocol frames replies: one line, followed by a value if the line is "VA <size> ...".
type protocol struct{}

func (protocol) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	line, _, whole := bytes.Cut(buf, []byte("\r\n"))
	if !whole {
		return 0, len(buf) + 1, fdengine.KindReply, nil
	}
	n = len(line) + 2
	switch code, rest, _ := bytes.Cut(line, []byte(" ")); string(code) {
	case "HD", "EN", "NS", "MN":
	case "ERROR", "CLIENT_ERROR", "SERVER_ERROR":
		kind = fdengine.KindRefusal
	case "VA":
		digits, _, _ := bytes.Cut(rest, []byte(" "))
		size, err := strconv.ParseUint(string(digits), 10, 30)
		if err != nil {
			return 0, 0, kind, err
		}
		n += int(size) + 2
	default:
		return 0, 0, kind, fmt.Errorf("unknown reply %.40q", line) // closes the connection
	}
	if len(buf) < n {
		return 0, n, kind, nil
	}
	return n, 0, kind, nil
}

// Verdict keeps the connection only after errors that are known to answer exactly one request.
// After the others the server may be reading a value as commands.
func (protocol) Verdict(frame []byte, _ bool) fdengine.Verdict {
	for _, harmless := range []string{"SERVER_ERROR object too large", "CLIENT_ERROR cannot increment"} {
		if bytes.HasPrefix(frame, []byte(harmless)) {
			return fdengine.Verdict{}
		}
	}
	return fdengine.Verdict{Conn: fdengine.Cut}
}
