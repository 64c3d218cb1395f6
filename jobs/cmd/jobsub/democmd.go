package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/cespare/xxhash/v2"
	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/target"
)

func demoCommand(s std, code *int) *cobra.Command {
	f := flags{to: []string{"embedded:"}, ids: "auto"}
	var (
		jobs, cuts int
		root       string
	)
	c := &cobra.Command{
		Use:   "demo",
		Short: "Submit sample jobs, then read them back and verify them",
		Long: `Submit sample jobs, then read them back and verify them.

Each file below GOROOT becomes a job with its path, size and hash; the list is repeated under new ids until
there are enough jobs. They go to a server inside this process unless --to names another. Afterwards every job
is read back, and id, queue and payload are compared. Without a Go installation, the only file is jobsub itself.

With --cuts, the embedded server drops the connection in mid-run, after it has stored jobs and before it has
acknowledged them. The engine replays those commands. The demo fails if it replayed none.`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			w := &work{std: s, flags: f, in: strings.NewReader("")}
			to, faults := w.validate(c)
			w.warnOfUnfinished(w.to...)
			if jobs < 1 {
				faults = append(faults, fmt.Errorf("--jobs is %d: want at least 1", jobs))
			}
			if target.HasFramework(f.to) {
				faults = append(faults, errors.New("the demo is not for the queue of a framework: its workers could not run these jobs"))
			}
			files, source, err := demoFiles(c.Context(), root)
			w.exact = len(f.to) == 1 && f.to[0] == "embedded:"
			faults = append(faults, err, checkCuts(cuts, w.exact))
			if err := errors.Join(faults...); err != nil {
				*code = w.do(c.Context(), err)
				return nil
			}
			where := strings.Join(f.redactedTargets(), " ")
			if w.exact {
				where = "a server inside this process"
			}
			fmt.Fprintf(s.err, "%d files below %s become %d jobs for %s\n", len(files), source, jobs, where)
			w.target, w.options = to, f.submitOptions()
			w.options.Format = submit.FormatNDJSON
			in, out := io.Pipe()
			go func() { _ = out.CloseWithError(writeJobs(out, files, jobs)) }() // writeJobs also returns if the run closes the pipe's read end
			w.in = in
			w.jobs = int64(jobs)
			w.verify = true
			if cuts > 0 {
				w.target.WrapListener = spreadCuts(cuts, jobs, files)
			}
			end := w.attempt(c.Context(), nil)
			if cuts > 0 {
				explainCuts(&end)
			}
			*code = w.finish(end)
			return nil
		},
	}
	f.add(c, false)
	c.Flags().IntVar(&jobs, "jobs", 100_000, "number of jobs")
	c.Flags().IntVar(&cuts, "cuts", 0, "cut the connection to the embedded server up to `N` times in mid-run (at most 10)")
	f.collectParseErrors(c, "jobs", "cuts")
	c.Flags().StringVar(&root, "root", "", "generate jobs from the files under `DIR` instead of GOROOT")
	return c
}

// demoFiles returns the files that become jobs and their directory: root, or else GOROOT. On a
// machine without Go it returns the running executable.
func demoFiles(ctx context.Context, root string) (files []fileInfo, dir string, err error) {
	if root == "" {
		root, err = goroot(ctx)
	}
	if errors.Is(err, exec.ErrNotFound) {
		self, err := os.Executable()
		if err != nil {
			return nil, "", err
		}
		hash, size, err := hashFile(self)
		return []fileInfo{{filepath.Base(self), size, fmt.Sprintf("%016x", hash)}}, filepath.Dir(self), err
	}
	if err == nil {
		files, err = survey(root)
	}
	return files, root, err
}

// goroot returns the root of the Go installation, as reported by the go command.
func goroot(ctx context.Context) (string, error) {
	out, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
	if err != nil {
		return "", fmt.Errorf("go env GOROOT: %w (use --root DIR)", err)
	}
	return strings.TrimSpace(string(out)), nil
}

// fileInfo is the payload of a demo job.
type fileInfo struct {
	Path string `json:"path"`
	Size int64  `json:"size"`
	Hash string `json:"xxh64"`
}

// survey describes each regular file below root. Links to directories directly below root are followed, since
// some distributions keep parts of GOROOT elsewhere.
func survey(root string) ([]fileInfo, error) {
	tops, err := os.ReadDir(root)
	if err != nil {
		return nil, err
	}
	var files []fileInfo
	for _, top := range tops {
		start, err := filepath.EvalSymlinks(filepath.Join(root, top.Name()))
		if err != nil {
			continue // skip a dangling symbolic link
		}
		err = filepath.WalkDir(start, func(path string, d fs.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() {
				return err
			}
			hash, size, err := hashFile(path)
			rel, _ := filepath.Rel(start, path) // path is below start
			files = append(files, fileInfo{filepath.ToSlash(filepath.Join(top.Name(), rel)), size, fmt.Sprintf("%016x", hash)})
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	if len(files) == 0 {
		return nil, errors.New("no files below " + root)
	}
	return files, nil
}

func hashFile(path string) (sum uint64, size int64, err error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, 0, err
	}
	defer f.Close()
	d := xxhash.New()
	size, err = io.Copy(d, f)
	return d.Sum64(), size, err
}

// writeJobs writes n jobs as NDJSON, cycling through files.
func writeJobs(out io.Writer, files []fileInfo, n int) error {
	payloads := make([][]byte, len(files))
	for i := range files {
		p, err := json.Marshal(files[i])
		if err != nil {
			return err
		}
		payloads[i] = p
	}
	w := bufio.NewWriterSize(out, 64<<10)
	for i := range n {
		_, err := fmt.Fprintf(w, "{\"id\":\"demo-%08d\",\"queue\":\"files\",\"payload\":%s}\n", i+1, payloads[i%len(payloads)])
		if err != nil {
			return err
		}
	}
	return w.Flush()
}
