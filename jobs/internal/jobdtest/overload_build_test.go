package jobdtest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const (
	visitTime       = time.Millisecond       // of one job, in a pass over the timers
	signTime        = 100 * time.Millisecond // of one handshake, if slowKeyVariable is set
	slowKeyVariable = "JOBDTEST_SLOW_KEY"
	idleVisitNotice = "a pass has visited a job that is not running" // printed once
)

var slowVisitSource = fmt.Sprintf(`package queue

import (
	"sync"
	"time"
)

var noteIdleVisit = sync.OnceFunc(func() { println(%q) })

func slowVisit(j *job) *job {
	if j.state != running {
		noteIdleVisit()
	}
	time.Sleep(%d)
	return j
}
`, idleVisitNotice, visitTime)

var slowKeySource = fmt.Sprintf(`package tlsfiles

import (
	"crypto"
	"crypto/tls"
	"io"
	"os"
	"time"
)

var signing = make(chan struct{}, 1)

type slowKey struct{ crypto.Signer }

func (k slowKey) Sign(random io.Reader, digest []byte, o crypto.SignerOpts) ([]byte, error) {
	signing <- struct{}{}
	time.Sleep(%d)
	<-signing
	return k.Signer.Sign(random, digest, o)
}

func withSlowKey(pair *tls.Certificate) *tls.Certificate {
	if os.Getenv(%q) == "" {
		return pair
	}
	slow := *pair
	slow.PrivateKey = slowKey{pair.PrivateKey.(crypto.Signer)}
	return &slow
}
`, signTime, slowKeyVariable)

// buildSlowJobd builds a jobd that takes visitTime and signTime, like a large node with little CPU.
func buildSlowJobd(dir string) (string, error) {
	module, err := ModuleDir()
	if err != nil {
		return "", err
	}

	files := Overlay{"internal/queue/slow.go": slowVisitSource, "internal/tlsfiles/slow.go": slowKeySource}
	for _, patch := range []struct{ file, old, new string }{
		{"internal/queue/capture.go", "change(s.willChange(j))", "change(s.willChange(slowVisit(j)))"},
		{"internal/tlsfiles/tlsfiles.go", "return t.certificate(), nil", "return withSlowKey(t.certificate()), nil"},
	} {
		source, err := os.ReadFile(filepath.Join(module, patch.file))
		if err != nil {
			return "", err
		}
		if count := strings.Count(string(source), patch.old); count != 1 {
			return "", fmt.Errorf("cannot patch %s: it contains %q %d times, want once", patch.file, patch.old, count)
		}
		files[patch.file] = strings.Replace(string(source), patch.old, patch.new, 1)
	}
	return Build(dir, files)
}
