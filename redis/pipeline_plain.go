package redis

// These constants limit the digits that plainFrame reads in an integer and in the length of a bulk
// string. Both are far below the limits of resp.Scanner, which validates longer numbers.
const (
	maxPlainInteger = 15
	maxPlainLength  = 6
)

// plainFrame returns the frame at the start of buf if that is complete and one of the usual replies: OK,
// a null, an integer without a sign, or a bulk string below a million bytes. Otherwise frame is nil.
// value is nil unless the frame is a bulk string.
func plainFrame(buf []byte) (frame, value []byte) {
	const ok, null, nullBulk = "+OK\r\n", "_\r\n", "$-1\r\n"
	switch {
	case len(buf) < len(null):
	case startsWith(buf, ok), startsWith(buf, nullBulk):
		return buf[:len(ok)], nil
	case buf[0] == ':':
		if _, end := plainNumber(buf, maxPlainInteger); end > 0 {
			return buf[:end], nil
		}
	case buf[0] == '$':
		length, from := plainNumber(buf, maxPlainLength)
		to := from + int(length)
		if from > 0 && to <= len(buf) && startsWith(buf[to:], "\r\n") {
			return buf[:to+2], buf[from:to]
		}
	case startsWith(buf, null):
		return buf[:len(null)], nil
	}
	return nil, nil
}

// plainNumber parses the digits that follow the type byte at the start of buf. end is the offset
// after their CRLF. It is 0 if the line is incomplete or malformed, or if the digit count is
// outside the range [1, most].
func plainNumber(buf []byte, most int) (n int64, end int) {
	i := 1
	for ; i < len(buf) && i <= most && buf[i]-'0' <= 9; i++ {
		n = 10*n + int64(buf[i]-'0')
	}
	if i == 1 || !startsWith(buf[i:], "\r\n") {
		return 0, 0
	}
	return n, i + 2
}

func startsWith(b []byte, prefix string) bool {
	return len(b) >= len(prefix) && string(b[:len(prefix)]) == prefix
}
