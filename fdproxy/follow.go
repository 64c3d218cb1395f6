package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/fdengine/fullduplex/internal/tlscert"
)

// A change applies once two polls, minPoll apart, have seen it.
const (
	minPoll = 100 * time.Millisecond
	maxPoll = 500 * time.Millisecond
)

// pollInterval returns the time between two polls of something that last changed at the given time.
// A token that rotates quickly is noticed quickly, and a file that never changes costs little.
func pollInterval(changed time.Time) time.Duration {
	return min(max(time.Since(changed)/20, minPoll), maxPoll)
}

// follow reloads the certificate and password files when they change, until ctx is done. It leaves
// out pipes and devices, because reading them may block or consume their contents. Nothing waits
// for its goroutines, so a file system that hangs cannot delay the exit.
func (s *secrets) follow(ctx context.Context, log *slog.Logger) {
	for _, from := range s.sources() {
		if !slices.ContainsFunc(from.paths, tlscert.IsStream) {
			go (&follower{source: from, log: log, changed: time.Now()}).run(ctx)
		}
	}
}

// follower polls the files of one source. It compares their contents, because a rewrite can keep a
// file's size and modification time. Its fields are owned by the goroutine that calls poll.
type follower struct {
	source
	log *slog.Logger

	texts    [][]byte  // the contents at the previous poll
	failure  string    // the text of the read error at the previous poll, if any
	changed  time.Time // when that result first appeared
	rejected bool      // that result is invalid, and has been logged
	early    bool      // that result is a certificate that is not yet valid, so each poll tries it again
}

func (f *follower) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pollInterval(f.changed)):
			f.poll()
		}
	}
}

// poll reads the files, and acts only if the previous poll had the same result. Otherwise a file
// may be half written, and the first half of a password looks valid.
func (f *follower) poll() {
	texts, err := tlscert.ReadAll(readRegular, f.paths)
	failure := ""
	if err != nil {
		failure = err.Error()
	}
	if failure != f.failure || !slices.EqualFunc(texts, f.texts, bytes.Equal) {
		f.texts = texts
		f.failure = failure
		f.changed = time.Now()
		f.rejected = false
		return
	}
	if f.rejected && !f.early {
		return
	}
	changed := false
	if err == nil {
		changed, err = f.use(texts)
	}
	date, outOfDate := errors.AsType[*tlscert.DateError](err)
	f.early = outOfDate && !date.Expired
	logged := f.rejected
	f.rejected = err != nil
	switch {
	case err != nil && !logged:
		f.log.Error(reloadFailed, "error", fmt.Errorf("%s: %w", f.flags, err))
	case changed:
		f.log.Info("reloaded", "files", f.flags)
	}
}

// readRegular is like readText, but fails instead of blocking if the file has become a pipe.
func readRegular(path string) ([]byte, error) {
	if tlscert.IsStream(path) {
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	// Read from the start: on macOS, all descriptors opened from /dev/stdin share one offset.
	return decodeText(path, io.NewSectionReader(f, 0, maxSecretFile+1))
}
