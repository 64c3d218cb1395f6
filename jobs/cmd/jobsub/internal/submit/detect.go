package submit

import (
	"errors"
	"io"
)

// DetectFormat returns the format that FormatAuto selects for an input. Lines longer than maxLine
// bytes are ignored, as in a run. An input without jobs is FormatNDJSON.
func DetectFormat(in io.Reader, maxLine int) (Format, error) {
	for l := newLines(newCRLines(in, maxLine), maxLine); ; {
		line, _, err := l.next()
		switch text := trim(line); {
		case errors.Is(err, ErrLineTooLong):
		case errors.Is(err, io.EOF):
			return FormatNDJSON, nil
		case err != nil:
			return 0, err
		case len(text) > 0:
			return detect(text), nil
		}
	}
}

// detect selects the format from the first non-blank line, which is already trimmed.
func detect(text []byte) Format {
	if text[0] == '{' {
		return FormatNDJSON
	}
	return FormatLines
}
