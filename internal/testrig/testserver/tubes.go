package testserver

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"
)

// Tubes is a synchronous beanstalkd client that shares no code with the library. Any error fails
// the test. It is not safe for concurrent use.
type Tubes struct {
	tb testing.TB
	c  net.Conn
	r  *bufio.Reader
}

// AskTubes connects to the beanstalkd at addr. The connection is closed when the test ends.
func AskTubes(tb testing.TB, addr string) *Tubes {
	tb.Helper()
	c, err := net.Dial("tcp", addr)
	w := &Tubes{tb, c, bufio.NewReader(c)}
	w.must(err)
	tb.Cleanup(func() { _ = c.Close() })
	return w
}

func (w *Tubes) must(err error) {
	w.tb.Helper()
	if err != nil {
		w.tb.Fatal(err)
	}
}

// Say formats a request, appends CRLF and sends it.
func (w *Tubes) Say(format string, args ...any) {
	w.tb.Helper()
	w.must(w.c.SetDeadline(time.Now().Add(answerTimeout)))
	_, err := fmt.Fprintf(w.c, format+"\r\n", args...)
	w.must(err)
}

// Hear reads one raw reply, including its body if it has one.
func (w *Tubes) Hear() string {
	w.tb.Helper()
	line, err := w.r.ReadString('\n')
	w.must(err)
	words := strings.Fields(line)
	if words[0] == "OK" || words[0] == "RESERVED" || words[0] == "FOUND" {
		n, err := strconv.Atoi(words[len(words)-1])
		w.must(err)
		body := make([]byte, n+2)
		_, err = io.ReadFull(w.r, body)
		w.must(err)
		line += string(body)
	}
	return line
}

// Ask sends a request and returns its reply without the final CRLF.
func (w *Tubes) Ask(format string, args ...any) string {
	w.tb.Helper()
	w.Say(format, args...)
	return strings.TrimSuffix(w.Hear(), "\r\n")
}

// Stat returns the named counter from the reply to request, which is "stats" or "stats-tube x".
func (w *Tubes) Stat(request, name string) int {
	w.tb.Helper()
	_, rest, _ := strings.Cut(w.Ask("%s", request), "\n"+name+": ")
	text, _, _ := strings.Cut(rest, "\n")
	n, err := strconv.Atoi(text)
	w.must(err)
	return n
}

// Jobs reserves all ready jobs in tube and returns their ids, keyed by body. The jobs stay reserved
// until the test ends.
func (w *Tubes) Jobs(tube string) map[string][]string {
	w.tb.Helper()
	w.Ask("watch %s", tube)
	if tube != "default" {
		w.Ask("ignore default")
	}
	const atOnce = 200
	jobs := map[string][]string{}
	for more := true; more; {
		w.Say("%s", strings.Repeat("reserve-with-timeout 0\r\n", atOnce-1)+"reserve-with-timeout 0")
		for range atOnce {
			head, body, _ := strings.Cut(strings.TrimSuffix(w.Hear(), "\r\n"), "\r\n")
			if head == "TIMED_OUT" {
				more = false
				continue
			}
			jobs[body] = append(jobs[body], strings.Fields(head)[1])
		}
	}
	return jobs
}

// Count is like Jobs, but returns the number of jobs with each body.
func (w *Tubes) Count(tube string) map[string]int {
	w.tb.Helper()
	n := map[string]int{}
	for body, ids := range w.Jobs(tube) {
		n[body] = len(ids)
	}
	return n
}
