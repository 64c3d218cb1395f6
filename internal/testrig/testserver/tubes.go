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

// Tubes is a connection to a beanstalkd that asks one thing at a time, by no code of the library. Whatever goes wrong
// fails the test. One goroutine at a time.
type Tubes struct {
	tb testing.TB
	c  net.Conn
	r  *bufio.Reader
}

// AskTubes connects to the server at addr until the test ends.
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

// Say sends a request without its line end.
func (w *Tubes) Say(format string, args ...any) {
	w.tb.Helper()
	w.must(w.c.SetDeadline(time.Now().Add(answerTimeout)))
	_, err := fmt.Fprintf(w.c, format+"\r\n", args...)
	w.must(err)
}

// Hear reads one reply as it came, with the data that it announces.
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

// Ask is Say and Hear, without the last line end.
func (w *Tubes) Ask(format string, args ...any) string {
	w.tb.Helper()
	w.Say(format, args...)
	return strings.TrimSuffix(w.Hear(), "\r\n")
}

// Stat is one number of statistics; request is "stats" or "stats-tube x".
func (w *Tubes) Stat(request, name string) int {
	w.tb.Helper()
	_, rest, _ := strings.Cut(w.Ask("%s", request), "\n"+name+": ")
	text, _, _ := strings.Cut(rest, "\n")
	n, err := strconv.Atoi(text)
	w.must(err)
	return n
}

// Jobs reserves everything that is ready in a tube, until the test ends, and returns the ids of each body.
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

// Count is Jobs with how often each body is there.
func (w *Tubes) Count(tube string) map[string]int {
	w.tb.Helper()
	n := map[string]int{}
	for body, ids := range w.Jobs(tube) {
		n[body] = len(ids)
	}
	return n
}
