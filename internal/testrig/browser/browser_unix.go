//go:build unix

package browser

import (
	"bufio"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Tab drives one tab of Chromium through the DevTools protocol.
type Tab struct {
	T        *testing.T // the test that fails; a subtest sets it
	commands *os.File
	replies  *bufio.Reader
	session  string
	last     int // id of the latest command
}

// helpers is in every page. Each question is recorded, and gets the answer in window.answer.
const helpers = `
window.questions = []
window.answer = true
window.confirm = text => questions.push(text) > 0 && answer
window.el = id => document.getElementById(id)
window.names = id => [...el(id).rows].map(r => r.cells[0].innerText).join()
window.row = (id, name) => [...el(id).rows].find(r => r.cells[0].innerText === name)
window.control = (parent, text) => [...parent.querySelectorAll("button, a")].find(b => b.textContent === text && !b.disabled && b.checkVisibility())
window.press = (parent, text) => { control(parent, text).click(); return true }
window.type = (id, text) => { el(id).focus(); el(id).select(); return document.execCommand("insertText", false, text) }
window.choose = (id, value) => { el(id).value = value; return el(id).value === value && el(id).dispatchEvent(new Event("change")) }
window.inView = e => (r => r.width > 0 && r.left >= 0 && r.right <= document.documentElement.clientWidth)(e.getBoundingClientRect())
window.reachable = e => {
  e.scrollIntoView({ block: "nearest", inline: "nearest" })
  const { x, y, width, height } = e.getBoundingClientRect()
  return document.elementFromPoint(x + width / 2, y + height / 2) === e
}`

type object = map[string]any

// Start starts Chromium for the rest of the test, or skips the test without it.
func Start(t *testing.T) *Tab {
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

	b := &Tab{T: t, commands: commands, replies: bufio.NewReader(replies)}
	tab := b.call("Target.createTarget", object{"url": "about:blank"})
	b.session = b.call("Target.attachToTarget", object{"targetId": tab["targetId"], "flatten": true})["sessionId"].(string)
	b.call("Page.enable", nil)
	b.call("Page.addScriptToEvaluateOnNewDocument", object{"source": helpers})
	b.Resize(1200)
	return b
}

// call returns the result of a command, or nil if it has failed, as during a navigation.
func (b *Tab) call(method string, params object) object {
	b.last++
	command := object{"id": b.last, "method": method, "params": params}
	if params == nil {
		delete(command, "params")
	}
	if b.session != "" {
		command["sessionId"] = b.session
	}
	encoded, err := json.Marshal(command)
	require.NoError(b.T, err)
	_, err = b.commands.Write(append(encoded, 0))
	require.NoError(b.T, err)

	for {
		message, err := b.replies.ReadBytes(0)
		require.NoError(b.T, err)
		var reply struct {
			ID     int
			Result object
		}
		require.NoError(b.T, json.Unmarshal(message[:len(message)-1], &reply))
		if reply.ID == b.last {
			return reply.Result
		}
	}
}

func (b *Tab) Resize(width int) {
	b.call("Emulation.setDeviceMetricsOverride", object{"width": width, "height": 700, "deviceScaleFactor": 1, "mobile": width < 600})
}

// Open loads url as a new document, even if only its fragment differs.
func (b *Tab) Open(url string) {
	b.call("Page.navigate", object{"url": "about:blank"})
	b.call("Page.navigate", object{"url": url})
	b.Until(`location.host && document.readyState === "complete"`)
}

func (b *Tab) Reload() {
	b.Until(`window.old = true`)
	b.call("Page.reload", nil)
	b.Until(`!window.old && document.readyState === "complete"`)
}

// Text returns the value of a JavaScript expression as a string, or "" if it throws.
func (b *Tab) Text(expression string) string {
	result, _ := b.call("Runtime.evaluate", object{"expression": "String(" + expression + ")", "returnByValue": true})["result"].(object)
	text, _ := result["value"].(string)
	return text
}

// Until evaluates an expression until it is true. Actions such as press throw until they are possible.
func (b *Tab) Until(format string, args ...any) {
	b.T.Helper()
	expression := fmt.Sprintf(format, args...)
	for deadline := time.Now().Add(time.Minute); b.Text("Boolean("+expression+")") != "true"; time.Sleep(30 * time.Millisecond) {
		if time.Now().After(deadline) {
			b.T.Fatalf("%s\nis not true of %s:\n%s", expression, b.Text("location.hash"), b.Text("document.body.innerText"))
		}
	}
}

func (b *Tab) Shows(id, text string) {
	b.T.Helper()
	b.Until(`el(%q).innerText.includes(%q)`, id, text)
}

// Point is a place in the window.
type Point struct{ X, Y float64 }

// PointAt moves the mouse to the middle of the element that an expression returns.
func (b *Tab) PointAt(format string, args ...any) (at Point) {
	b.T.Helper()
	element := fmt.Sprintf(format, args...)
	b.Until(`reachable(%s)`, element)
	middle := b.Text(`(r => [r.x + r.width / 2, r.y + r.height / 2].join(" "))(` + element + `.getBoundingClientRect())`)
	_, err := fmt.Sscan(middle, &at.X, &at.Y)
	require.NoError(b.T, err)
	b.Move(at)
	return at
}

func (b *Tab) Move(to Point) {
	b.call("Input.dispatchMouseEvent", object{"type": "mouseMoved", "x": to.X, "y": to.Y})
}

func (b *Tab) Click(at Point) {
	for _, event := range []string{"mousePressed", "mouseReleased"} {
		b.call("Input.dispatchMouseEvent", object{"type": event, "x": at.X, "y": at.Y, "button": "left", "clickCount": 1})
	}
}

// Enter presses Enter on the element that an expression returns.
func (b *Tab) Enter(format string, args ...any) {
	b.T.Helper()
	b.Until(`(e => (e.focus(), document.activeElement === e))(%s)`, fmt.Sprintf(format, args...))
	for _, event := range []string{"keyDown", "keyUp"} {
		b.call("Input.dispatchKeyEvent", object{"type": event, "key": "Enter", "code": "Enter", "text": "\r", "windowsVirtualKeyCode": 13})
	}
}

// Screenshot writes a PNG image of the window to a file.
func (b *Tab) Screenshot(name string) {
	data, _ := b.call("Page.captureScreenshot", nil)["data"].(string)
	image, err := base64.StdEncoding.DecodeString(data)
	require.NoError(b.T, err)
	require.NoError(b.T, os.WriteFile(name, image, 0o600))
}
