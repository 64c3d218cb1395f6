package jobdtest

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
)

const (
	// Release is the commit of the last release, from which a rolling upgrade must work.
	Release = "2669dc2"
	// FirstRelease is the commit whose directories need the longest migration. It has cluster version 1.
	FirstRelease = "20726d2"
)

// strip is the build flag that omits debugging information, which takes much of the linker's time.
// Stack traces still work.
const strip = "-ldflags=-s -w"

// ErrNoHistory means that a release is unavailable, as in a source archive or a shallow clone.
var ErrNoHistory = errors.New("building a release needs git and its commit")

// Overlay maps file names, relative to the jobs module, to the source that replaces them in a build.
type Overlay map[string]string

// ModuleDir returns the root of the jobs module, which must contain the working directory.
func ModuleDir() (string, error) {
	gomod, err := runTool("", "go", "env", "GOMOD")
	return filepath.Dir(gomod), err
}

// Build compiles jobd from the working tree into dir and returns the path of the binary.
func Build(dir string, overlay Overlay) (string, error) {
	module, err := ModuleDir()
	if err != nil {
		return "", err
	}
	replace := map[string]string{}
	for name, source := range overlay {
		file := filepath.Join(dir, strings.ReplaceAll(name, "/", "-"))
		if err := os.WriteFile(file, []byte(source), 0o600); err != nil {
			return "", err
		}
		replace[filepath.Join(module, name)] = file
	}
	spec, err := json.Marshal(struct{ Replace map[string]string }{replace})
	if err != nil {
		return "", err
	}
	specFile, binary := filepath.Join(dir, "overlay.json"), filepath.Join(dir, "jobd")
	if err := os.WriteFile(specFile, spec, 0o600); err != nil {
		return "", err
	}
	_, err = runTool(module, "go", "build", "-buildvcs=false", strip, "-overlay", specFile, "-o", binary, "./cmd/jobd")
	return binary, err
}

// BuildRelease builds command, "jobd" or "jobsub", at the commit release and returns the binary's
// path. It returns [ErrNoHistory] if the commit is unavailable. Binaries are cached per toolchain
// in the user's cache directory, or in dir if that cannot be created.
func BuildRelease(dir, release, command string) (string, error) {
	module, err := ModuleDir()
	if err != nil {
		return "", err
	}
	if _, err := runTool(module, "git", "cat-file", "-e", release+"^{commit}"); err != nil {
		return "", ErrNoHistory
	}
	if cache, err := os.UserCacheDir(); err == nil {
		cache = filepath.Join(cache, "fullduplex", "releases", runtime.Version()+"-"+runtime.GOARCH)
		if os.MkdirAll(cache, 0o700) == nil {
			dir = cache
		}
	}
	binary := filepath.Join(dir, command+"-"+release)
	if _, err := os.Stat(binary); err == nil {
		return binary, nil
	}
	scratch, err := os.MkdirTemp(dir, "scratch")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(scratch)
	source, built := filepath.Join(dir, "source-"+release), filepath.Join(scratch, "binary")
	if err := unpackRelease(filepath.Dir(module), release, scratch, source); err != nil {
		return "", err
	}

	workspace := filepath.Join(source, "go.work")
	if release == FirstRelease { // this release uses a replace directive instead of a workspace
		workspace = "off"
	}
	// Omit -trimpath, so that the build cache is shared with the current build and with make
	// compat.
	if _, err := runTool(filepath.Join(source, "jobs"), "env", "GOWORK="+workspace,
		"go", "build", "-buildvcs=false", strip, "-o", built, "./cmd/"+command); err != nil {
		return "", err
	}
	return binary, os.Rename(built, binary) // atomically, since other processes share the cache
}

// unpackRelease puts the files of a release into source, unless they are there. Go's build cache goes by
// path, so the commands of a release share their compiled packages only if they share that folder.
func unpackRelease(repository, release, scratch, source string) error {
	if _, err := os.Stat(source); err == nil {
		return nil
	}
	archive := filepath.Join(scratch, "release.tar")
	if _, err := runTool(repository, "git", "archive", "--prefix=files/", "-o", archive, release); err != nil {
		return err
	}
	if _, err := runTool(scratch, "tar", "-xf", archive); err != nil {
		return err
	}

	err := os.Rename(filepath.Join(scratch, "files"), source)
	if errors.Is(err, fs.ErrExist) { // another process was faster
		return nil
	}
	return err
}

func runTool(dir, name string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", cmd, err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}
