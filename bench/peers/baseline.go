package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

const libraryModule = "github.com/fdengine/fullduplex"

// testrig is the directory of the test support packages in the library's module. When the benchmark
// is built against an older commit for comparison, this directory still comes from the current
// checkout, because older commits have different paths and functions.
const testrig = "internal/testrig"

// buildBaseline compiles a package of the benchmark in the checkout at root against the library at commit, and
// returns the program's path in dir. The two builds then differ in nothing but the library.
func buildBaseline(root, commit, pkg, dir string) (string, error) {
	root, err := filepath.Abs(root)
	if err != nil {
		return "", err
	}
	benchmark, library := filepath.Join(root, "bench", "peers"), filepath.Join(dir, "library")
	archive, program := filepath.Join(dir, "library.tar"), filepath.Join(dir, "peers")
	if err := os.Mkdir(library, 0o755); err != nil {
		return "", err
	}

	build := []string{"go", "build", "-C", benchmark, "-o", program}
	if exec.Command("git", "-C", root, "cat-file", "-e", "--end-of-options", commit+":enqueue/list.go").Run() != nil {
		build = append(build, "-tags", "nolist")
	}
	for _, args := range [][]string{
		{"git", "-C", root, "archive", "--output", archive, "--end-of-options", commit},
		{"tar", "-xf", archive, "-C", library},
		{"rm", "-rf", filepath.Join(library, testrig)},
		{"cp", "-R", filepath.Join(root, testrig), filepath.Join(library, testrig)},
		{"go", "work", "init", benchmark},
		{"go", "work", "edit", "-replace", libraryModule + "=" + library},
		append(build, pkg),
	} {
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOWORK="+filepath.Join(dir, "go.work"))
		if out, err := cmd.CombinedOutput(); err != nil {
			return "", fmt.Errorf("baseline: %s: %w\n%s", strings.Join(args, " "), err, out)
		}
	}
	return program, nil
}
