package manage

import (
	"errors"
	"os"
)

// Payload returns the payload in the arguments of a command that submits a job.
func Payload(args []string) ([]byte, error) {
	if expectsInput := len(args) == 0 || args[0] == "-"; expectsInput && mayHaveInput(os.Stdin) {
		return nil, ErrIgnoredInput
	}
	if len(args) == 0 {
		return nil, nil
	}
	return []byte(args[0]), nil
}

// ErrIgnoredInput says that standard input stays unread, because it may belong to a shell loop around the command.
var ErrIgnoredInput = errors.New(`the payload is missing, and standard input is not read. ` +
	`For an empty payload, as in a "while read" loop, end the command with ''. ` +
	`In place of <FILE or a here-document, pass the text, as in -- "$(cat FILE)". ` +
	`Only directly after a |, end the command with -- "$(cat)"`)

// mayHaveInput reports whether f is a file or pipe that is not known to be empty, or a socket with data.
// The pipe that cron gives a command is empty.
func mayHaveInput(f *os.File) bool {
	info, err := f.Stat()
	switch {
	case err != nil:
		return false
	case info.Mode()&os.ModeNamedPipe != 0:
		return !pipeHasEnded(f)
	case info.Mode()&os.ModeSocket != 0:
		return socketHasData(f)
	}
	return info.Mode().IsRegular() && info.Size() > 0
}
