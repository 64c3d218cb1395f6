package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// baselineBinary returns the path of the jobd binary to compare against. name is either that binary
// or a Git commit. A commit is built into the directory bin, which must be inside the repository.
// Only the server is built; the benchmark always uses the current client.
func baselineBinary(ctx context.Context, name, bin string) (string, error) {
	if info, err := os.Stat(name); err == nil && info.Mode().IsRegular() {
		return filepath.Abs(name)
	}
	root, err := command(ctx, "git", "-C", bin, "rev-parse", "--show-toplevel").Output()
	if err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp("", "baseline-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	archive, binary := filepath.Join(dir, "source.tar"), filepath.Join(bin, "jobd-baseline")
	for _, step := range [][]string{
		{"git", "-C", strings.TrimSpace(string(root)), "archive", "-o", archive, name},
		{"tar", "-C", dir, "-xf", archive},
		{"go", "build", "-C", filepath.Join(dir, "jobs"), "-o", binary, "./cmd/jobd"},
	} {
		if err := command(ctx, step[0], step[1:]...).Run(); err != nil {
			return "", fmt.Errorf("%q is not a file, and building it as a commit failed: %s: %w", name, step[0], err)
		}
	}
	return binary, nil
}
