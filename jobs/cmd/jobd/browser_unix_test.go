//go:build unix

package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// browser drives one tab of Chromium through the DevTools protocol.
type browser struct {
	t        *testing.T
	commands *os.File
	replies  *bufio.Reader
	session  string
	last     int // id of the latest command
}

// browserHelpers is in every page. Each question is recorded, and answered with yes.
const browserHelpers = `
window.questions = []
window.confirm = text => questions.push(text) > 0
window.el = id => document.getElementById(id)
window.names = id => [...el(id).rows].map(r => r.cells[0].innerText).join()
window.row = (id, name) => [...el(id).rows].find(r => r.cells[0].innerText === name)
window.control = (parent, text) => [...parent.querySelectorAll("button, a")].find(b => b.textContent === text && !b.disabled)
window.press = (parent, text) => { control(parent, text).click(); return true }
window.type = (id, text) => { el(id).focus(); el(id).select(); return document.execCommand("insertText", false, text) }
window.reachable = e => {
  e.scrollIntoView({ block: "nearest", inline: "nearest" })
  const { x, y, width, height } = e.getBoundingClientRect()
  return document.elementFromPoint(x + width / 2, y + height / 2) === e
}`

type object = map[string]any

func startBrowser(t *testing.T) *browser {
	chromium, err := exec.LookPath("chromium")
	if err != nil {
		t.Skip("chromium is not installed")
	}
	cmd := exec.Command(chromium, "--headless", "--disable-background-networking", "--disable-gpu", "--disable-dev-shm-usage",
		"--ignore-certificate-errors", "--remote-debugging-pipe", "--user-data-dir="+t.TempDir())
	if os.Geteuid() == 0 { // as root, Chromium starts only without its sandbox
		cmd.Args = append(cmd.Args, "--no-sandbox")
	}
	in, commands, err := os.Pipe()
	require.NoError(t, err)
	replies, out, err := os.Pipe()
	require.NoError(t, err)
	cmd.ExtraFiles, cmd.SysProcAttr = []*os.File{in, out}, &syscall.SysProcAttr{Setpgid: true}
	require.NoError(t, cmd.Start())
	_, _ = in.Close(), out.Close()
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		_ = cmd.Wait()
		_, _ = commands.Close(), replies.Close()
	})
	require.NoError(t, replies.SetReadDeadline(time.Now().Add(9*time.Minute)))

	b := &browser{t: t, commands: commands, replies: bufio.NewReader(replies)}
	tab := b.call("Target.createTarget", object{"url": "about:blank"})
	b.session = b.call("Target.attachToTarget", object{"targetId": tab["targetId"], "flatten": true})["sessionId"].(string)
	b.call("Page.enable", nil)
	b.call("Page.addScriptToEvaluateOnNewDocument", object{"source": browserHelpers})
	b.resize(1200)
	return b
}

// call returns the result of a command, or nil if it has failed, as during a navigation.
func (b *browser) call(method string, params object) object {
	b.last++
	command := object{"id": b.last, "method": method, "params": params}
	if params == nil {
		delete(command, "params")
	}
	if b.session != "" {
		command["sessionId"] = b.session
	}
	encoded, err := json.Marshal(command)
	require.NoError(b.t, err)
	_, err = b.commands.Write(append(encoded, 0))
	require.NoError(b.t, err)

	for {
		message, err := b.replies.ReadBytes(0)
		require.NoError(b.t, err)
		var reply struct {
			ID     int
			Result object
		}
		require.NoError(b.t, json.Unmarshal(message[:len(message)-1], &reply))
		if reply.ID == b.last {
			return reply.Result
		}
	}
}

func (b *browser) resize(width int) {
	b.call("Emulation.setDeviceMetricsOverride", object{"width": width, "height": 700, "deviceScaleFactor": 1, "mobile": width < 600})
}

// open loads url as a new document, even if only its fragment differs.
func (b *browser) open(url string) {
	b.call("Page.navigate", object{"url": "about:blank"})
	b.call("Page.navigate", object{"url": url})
	b.until(`location.host && document.readyState === "complete"`)
}

func (b *browser) reload() {
	b.until(`window.old = true`)
	b.call("Page.reload", nil)
	b.until(`!window.old && document.readyState === "complete"`)
}

// text returns the value of a JavaScript expression as a string, or "" if it throws.
func (b *browser) text(expression string) string {
	result, _ := b.call("Runtime.evaluate", object{"expression": "String(" + expression + ")", "returnByValue": true})["result"].(object)
	text, _ := result["value"].(string)
	return text
}

// until evaluates an expression until it is true. Actions such as press throw until they are possible.
func (b *browser) until(format string, args ...any) {
	b.t.Helper()
	expression := fmt.Sprintf(format, args...)
	for deadline := time.Now().Add(time.Minute); b.text("Boolean("+expression+")") != "true"; time.Sleep(30 * time.Millisecond) {
		if time.Now().After(deadline) {
			b.t.Fatalf("%s\nis not true of %s:\n%s", expression, b.text("location.hash"), b.text("document.body.innerText"))
		}
	}
}

func (b *browser) shows(id, text string) {
	b.t.Helper()
	b.until(`el(%q).innerText.includes(%q)`, id, text)
}

// point is a place in the window.
type point struct{ x, y float64 }

// pointAt moves the mouse to the middle of the element that an expression returns.
func (b *browser) pointAt(format string, args ...any) (at point) {
	b.t.Helper()
	element := fmt.Sprintf(format, args...)
	b.until(`reachable(%s)`, element)
	middle := b.text(`(r => [r.x + r.width / 2, r.y + r.height / 2].join(" "))(` + element + `.getBoundingClientRect())`)
	_, err := fmt.Sscan(middle, &at.x, &at.y)
	require.NoError(b.t, err)
	b.move(at)
	return at
}

func (b *browser) move(to point) {
	b.call("Input.dispatchMouseEvent", object{"type": "mouseMoved", "x": to.x, "y": to.y})
}

func (b *browser) click(at point) {
	for _, event := range []string{"mousePressed", "mouseReleased"} {
		b.call("Input.dispatchMouseEvent", object{"type": event, "x": at.x, "y": at.y, "button": "left", "clickCount": 1})
	}
}
