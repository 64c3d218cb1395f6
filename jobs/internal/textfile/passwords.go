package textfile

import (
	"fmt"
	"strings"
	"sync"
)

// Passwords reads each password file once, so that it may be a pipe, or vanish during a run. It is
// safe for concurrent use. A nil *Passwords remembers nothing.
type Passwords struct{ reads sync.Map }

// Read returns the password in the named file, without surrounding white space.
func (p *Passwords) Read(name string) (string, error) {
	if p == nil {
		return readPassword(name)
	}
	read, _ := p.reads.LoadOrStore(name, sync.OnceValues(func() (string, error) { return readPassword(name) }))
	return read.(func() (string, error))()
}

func readPassword(name string) (string, error) {
	text, err := Read(name)
	password := strings.TrimSpace(string(text))
	switch {
	case err != nil:
		return "", err
	case password == "":
		return "", fmt.Errorf("%s is empty", name)
	case strings.Contains(password, "\x00"):
		return "", fmt.Errorf("%s is UTF-16 or binary; save it as UTF-8", name)
	case strings.ContainsAny(password, "\r\n"):
		return "", fmt.Errorf("%s has several lines; it must hold only the password", name)
	}
	return password, nil
}
