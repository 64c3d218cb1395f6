package beanstalk

import "fmt"

// ProtocolError reports received bytes that violate the protocol. The rest of the stream cannot be
// parsed.
type ProtocolError struct {
	Line   string // the scanned part of the offending line, at most 64 bytes
	Reason string
}

func (e *ProtocolError) Error() string { return fmt.Sprintf("beanstalk: %s: %q", e.Reason, e.Line) }

// fault returns a ProtocolError with a copy of at most 64 bytes of line.
func fault(line []byte, reason string) *ProtocolError {
	return &ProtocolError{Line: string(line[:min(len(line), 64)]), Reason: reason}
}

// NameError reports an invalid tube name.
type NameError struct {
	Name   string // truncated to MaxName+1 bytes
	Reason string
}

func (e *NameError) Error() string {
	return fmt.Sprintf("beanstalk: tube name %q %s", e.Name, e.Reason)
}
