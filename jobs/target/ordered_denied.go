package target

import (
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/fdengine/fullduplex/internal/lanetrace"
	"github.com/fdengine/fullduplex/jobs/state"
)

// deniedPushes collects the lines that failed with a lanetrace.DeniedPush. It is safe for concurrent
// use.
type deniedPushes struct {
	mu struct {
		sync.Mutex
		lines   state.Set
		trimmed int
	}
}

// note records line if err is such a failure.
func (d *deniedPushes) note(line int64, err error) {
	push, ok := errors.AsType[*lanetrace.DeniedPush](err)
	if !ok {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.lines.Add(line, line)
	if push.Trimmed > 0 { // an earlier job was removed in place of this one
		d.mu.trimmed++
	}
}

// warning names the lines, and says what a resume can do. It returns "" if there are none.
func (d *deniedPushes) warning() string {
	const maxShown = 8
	d.mu.Lock()
	defer d.mu.Unlock()
	var shown []string
	for i, r := range d.mu.lines.Ranges() {
		if i == maxShown {
			shown = append(shown, "...")
			break
		}
		shown = append(shown, fmt.Sprintf("%d-%d", r.First, r.Last))
	}
	if shown == nil {
		return ""
	}
	text := "the ACL denied the push of lines " + strings.Join(shown, ", ") + " at EXEC, which this server's scripts cannot detect; "
	if d.mu.trimmed > 0 {
		return text + fmt.Sprintf("up to %d earlier jobs were removed from the list in their place, so a resume cannot be exact", d.mu.trimmed)
	}
	return text + "a resume sends these lines, but would miss any other denied push whose reply was lost"
}
