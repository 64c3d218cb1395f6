package scripted

import "time"

// Action describes how the server handles one request. The zero value executes it and replies.
// Fields can be combined; if two conflict, the one declared first takes precedence.
type Action struct {
	Delay      time.Duration // wait first; this also delays the connection's later requests
	PushBefore []byte        // raw bytes to write before the reply, such as a push frame

	Refuse     string // reply with this error line (without '-' and CRLF) instead of executing
	DropBefore bool   // close the connection without executing

	DropAfter bool // execute, then close the connection without replying
	HalfReply bool // execute, write the first half of the reply, then close the connection
	Stall     bool // execute without replying; later requests on this connection are only read and logged
	Mute      bool // execute this and all later requests on this connection without replying
	NoReply   bool // execute without replying; later requests are handled normally

	Reply     []byte // raw reply to write instead of the token
	Surplus   []byte // raw bytes to write directly after the reply
	PushAfter []byte // raw bytes to write after the reply and Surplus

	Reset bool // if the action closes the connection, reset it instead
	Close bool // close the connection after writing the reply
}

// Refuse replies with an error line such as "LOADING soon" instead of executing the request.
func Refuse(line string) Action { return Action{Refuse: line} }

// Reply executes the request and replies with raw.
func Reply(raw string) Action { return Action{Reply: []byte(raw)} }

// Delay waits for d, then executes the request and replies.
func Delay(d time.Duration) Action { return Action{Delay: d} }

// DropBefore closes the connection without executing the request.
func DropBefore() Action { return Action{DropBefore: true} }

// DropAfter executes the request and closes the connection without replying.
func DropAfter() Action { return Action{DropAfter: true} }

// HalfReply executes the request, writes half of the reply and closes the connection.
func HalfReply() Action { return Action{HalfReply: true} }

// Stall executes the request and never replies. Later requests on the connection are not executed.
func Stall() Action { return Action{Stall: true} }

// Mute executes this and all later requests on the connection, but never replies.
func Mute() Action { return Action{Mute: true} }

// Surplus writes raw as an extra reply after the normal one.
func Surplus(raw string) Action { return Action{Surplus: []byte(raw)} }

// PushFrame encodes words as a push frame.
func PushFrame(words ...string) []byte {
	frame := AppendRequest(nil, words...)
	frame[0] = '>'
	return frame
}
