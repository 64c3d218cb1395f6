package jobs

import (
	"iter"
	"os"
	"path/filepath"
	"strings"
	"sync"
)

// secretFile follows the secret-file of a URL. While nodes restart with a new secret, some still
// want the old one, so it remembers two. All copies of the Options share it.
type secretFile struct {
	name   string
	parsed string // the value that ParseURL stored in Options.Secret
	mu     struct {
		sync.Mutex
		latest, previous string // the last two secrets that nodes accepted
	}
}

func newSecretFile(name, secret string) *secretFile {
	relative := filepath.IsLocal(name) || strings.HasPrefix(filepath.Clean(name), "..")
	if dir, err := os.Getwd(); err == nil && relative { // the program may change its directory
		name = dir + string(filepath.Separator) + name // Join would resolve .. without regard to symlinks
	}
	f := &secretFile{name: name, parsed: secret}
	f.mu.latest, f.mu.previous = secret, secret
	return f
}

// reread returns the secret that the file holds now, or "" if it is unusable. It skips a pipe, which
// can be read only once.
func (f *secretFile) reread() string {
	if info, err := os.Stat(f.name); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	secret, _ := ReadSecret(f.name) // the caller reports the node's refusal
	return secret
}

func (o *Options) followsSecretFile() bool {
	return o.secretFile != nil && o.Secret == o.secretFile.parsed
}

// acceptedSecrets returns the last two secrets that nodes accepted. Both are Secret at first.
func (o *Options) acceptedSecrets() (latest, previous string) {
	if !o.followsSecretFile() {
		return o.Secret, o.Secret
	}
	o.secretFile.mu.Lock()
	defer o.secretFile.mu.Unlock()
	return o.secretFile.mu.latest, o.secretFile.mu.previous
}

// secrets yields the secrets to offer a node, in order. It reads the file only if the first is refused.
func (o *Options) secrets() iter.Seq[string] {
	return func(yield func(string) bool) {
		latest, previous := o.acceptedSecrets()
		if !yield(latest) || !o.followsSecretFile() {
			return
		}
		inFile := o.secretFile.reread()
		if inFile != "" && inFile != latest && !yield(inFile) {
			return
		}
		if previous != latest && previous != inFile {
			yield(previous)
		}
	}
}

// noteAccepted records that a node has accepted secret.
func (o *Options) noteAccepted(secret string) {
	if !o.followsSecretFile() {
		return
	}
	f := o.secretFile
	f.mu.Lock()
	defer f.mu.Unlock()
	if secret != f.mu.latest {
		f.mu.latest, f.mu.previous = secret, f.mu.latest
	}
}
