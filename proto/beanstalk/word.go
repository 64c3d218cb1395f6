// Package beanstalk is a codec for the beanstalkd text protocol. A [Scanner] frames replies,
// [Parse] decodes them, and [AppendPut] and the other Append functions encode requests. It does no
// I/O or locking.
//
// The package is for protocol authors. Applications use
// [github.com/fdengine/fullduplex/beanstalkd].
//
// Source: doc/protocol.txt of beanstalkd 1.12, and the replies of that server.
package beanstalk

// Word identifies a reply by its first word, such as INSERTED.
type Word uint8

// The reply words. Unknown stands for any word that is not in the protocol.
const (
	Unknown Word = iota

	Inserted // INSERTED id
	Buried   // BURIED, or BURIED id in answer to a put
	Using    // USING tube
	Reserved // RESERVED id bytes, and a body
	Found    // FOUND id bytes, and a body
	OK       // OK bytes, and a body
	Watching // WATCHING count
	Kicked   // KICKED, or KICKED count in answer to a kick
	Deleted
	Released
	Touched
	Paused
	TimedOut     // no job arrived within the timeout of a reserve-with-timeout
	DeadlineSoon // the time to run of a job reserved on this connection is about to expire

	// NotFound and the words after it are refusals: the request was not executed.
	NotFound
	NotIgnored // the last watched tube cannot be ignored
	Draining   // the server accepts no more puts
	JobTooBig
	OutOfMemory
	ExpectedCRLF   // a put's body does not match its length; the server may have lost framing
	BadFormat      // a malformed request; the server may have lost framing
	UnknownCommand // an unknown command; the server may have lost framing
	InternalError  // a server error; the request may have been executed
	words          // the number of Word values
)

// form is the kind of arguments that follow a reply word.
type form uint8

const (
	bare       form = iota
	number          // an id or a count
	mayNumber       // an optional id or count
	name            // a tube name
	size            // the size of the body that follows
	numberSize      // an id and then the size of the body
)

type shape struct {
	text string
	form form
}

// shapes holds the text and argument form of each Word. It is read-only.
var shapes = [words]shape{
	Unknown:        {"", bare},
	Inserted:       {"INSERTED", number},
	Buried:         {"BURIED", mayNumber},
	Using:          {"USING", name},
	Reserved:       {"RESERVED", numberSize},
	Found:          {"FOUND", numberSize},
	OK:             {"OK", size},
	Watching:       {"WATCHING", number},
	Kicked:         {"KICKED", mayNumber},
	Deleted:        {"DELETED", bare},
	Released:       {"RELEASED", bare},
	Touched:        {"TOUCHED", bare},
	Paused:         {"PAUSED", bare},
	TimedOut:       {"TIMED_OUT", bare},
	DeadlineSoon:   {"DEADLINE_SOON", bare},
	NotFound:       {"NOT_FOUND", bare},
	NotIgnored:     {"NOT_IGNORED", bare},
	Draining:       {"DRAINING", bare},
	JobTooBig:      {"JOB_TOO_BIG", bare},
	OutOfMemory:    {"OUT_OF_MEMORY", bare},
	ExpectedCRLF:   {"EXPECTED_CRLF", bare},
	BadFormat:      {"BAD_FORMAT", bare},
	UnknownCommand: {"UNKNOWN_COMMAND", bare},
	InternalError:  {"INTERNAL_ERROR", bare},
}

// String returns the word as it appears on the wire, or "" for Unknown.
func (w Word) String() string {
	if w < words {
		return shapes[w].text
	}
	return ""
}

// Refusal reports whether w means that the server refused the request.
func (w Word) Refusal() bool { return w >= NotFound && w < words }

// WordOf returns the Word with the given text, or Unknown.
func WordOf(text []byte) Word {
	for w := Inserted; w < words; w++ {
		if string(text) == shapes[w].text {
			return w
		}
	}
	return Unknown
}
