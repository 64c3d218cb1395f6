package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/fdengine/fullduplex/internal/redact"
	"github.com/fdengine/fullduplex/internal/tlscert"
	"github.com/fdengine/fullduplex/redis"
)

const maxSecretFile = 1 << 20 // bytes

const reloadFailed = "reload failed; keeping the previous value"

// secrets holds the current contents of the certificate and password files.
type secrets struct {
	*config
	forClients    *tlscert.Files[tls.Certificate]
	forServer     *tlscert.Files[tls.Certificate]
	serverCA      *tlscert.Files[x509.CertPool]
	password      atomic.Pointer[string]
	passwordSince atomic.Pointer[time.Time] // when the password last changed
}

// source is a group of files that are valid only together.
type source struct {
	flags string // the flags that name the files, for errors and logs
	paths []string
	// use validates the contents of the files and puts them into effect. It reports whether they
	// differ from those in use. It is safe for concurrent use.
	use func(texts [][]byte) (changed bool, err error)
}

func (s *secrets) sources() (all []source) {
	for _, c := range s.ownCertificates() {
		all = append(all, source{c.flags, c.pair.Names(), c.pair.Use})
	}
	if s.serverFiles.CA != "" {
		all = append(all, source{"tls-ca of --to", s.serverCA.Names(), s.serverCA.Use})
	}
	if s.passwordFile != "" {
		all = append(all, source{"--password-file", []string{s.passwordFile}, s.usePassword})
	}
	return all
}

// load reads the certificate and password files. If a file is invalid, its previous value stays in
// use.
func (s *secrets) load() (failed error) {
	for _, from := range s.sources() {
		texts, err := tlscert.ReadAll(readText, from.paths)
		if err == nil {
			_, err = from.use(texts)
		}
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", from.flags, err))
		}
	}
	return failed
}

func (s *secrets) usePassword(texts [][]byte) (changed bool, err error) {
	password := string(bytes.TrimSpace(texts[0]))
	switch {
	case password == "":
		return false, fmt.Errorf("%s is empty", s.passwordFile)
	case strings.ContainsAny(password, "\r\n"):
		return false, fmt.Errorf("%s has several lines; it must hold only the password", s.passwordFile)
	}
	old := s.password.Swap(&password)
	changed = old == nil || *old != password
	if changed {
		s.passwordSince.Store(new(time.Now()))
	}
	return changed, nil
}

// readText reads a small file without its byte order mark.
func readText(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return decodeText(path, f)
}

// decodeText reads the contents of the file at path from r, and checks that they are a small text.
func decodeText(path string, r io.Reader) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, maxSecretFile+1))
	switch {
	case err != nil:
		return nil, err
	case len(text) > maxSecretFile:
		return nil, fmt.Errorf("%s is larger than %d bytes", path, maxSecretFile)
	case bytes.IndexByte(text, 0) >= 0:
		return nil, fmt.Errorf("%s is UTF-16 or binary; save it as UTF-8", path)
	}
	return bytes.TrimPrefix(text, []byte("\ufeff")), nil
}

// login implements redis.Options.Login. The password may change at any time, so the client has to
// keep asking. It renews its connections only after a change.
func (s *secrets) login(context.Context) (redis.Login, error) {
	again := time.Now().Add(pollInterval(*s.passwordSince.Load()))
	return redis.Login{Username: s.server.Username, Password: *s.password.Load(), RenewAt: again}, nil
}

// reloadOnHangup reloads the certificate and password files on each SIGHUP, until the returned
// function is called.
func (s *secrets) reloadOnHangup(log *slog.Logger) (stop func()) {
	hangups, done := make(chan os.Signal, 1), make(chan struct{})
	signal.Notify(hangups, syscall.SIGHUP)
	go func() {
		defer close(done)
		for range hangups {
			if err := s.load(); err != nil {
				log.Error(reloadFailed, "error", err)
			} else {
				log.Info("reloaded")
			}
		}
	}()
	return func() {
		signal.Stop(hangups)
		close(hangups)
		<-done
	}
}

// withoutPasswords hides the credentials of a URL in an error, which may quote a misplaced argument.
// With --flags-env, arguments come from the environment too.
func withoutPasswords(message string) string {
	args := slices.Clone(os.Args)
	for _, variable := range os.Environ() {
		args = append(args, splitWords(variable)...)
	}
	return redact.Credentials(message, args)
}
