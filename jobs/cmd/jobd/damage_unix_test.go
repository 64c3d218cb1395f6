//go:build unix

package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs"
)

// A damaged data file stops the node with advice for the operator, even if no client reads the file
// and only space reclamation finds the damage.
func TestDamageFoundDuringReclamationStopsTheNode(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 30 MB for each case")
	}
	for name, damage := range map[string]func(file string) error{
		"removed": os.Remove,
		"overwritten": func(file string) error {
			f, err := os.OpenFile(file, os.O_WRONLY, 0)
			if err != nil {
				return err
			}
			defer f.Close()
			_, err = f.WriteAt(make([]byte, 1<<20), 1<<20)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const count = 300
			addr, dir := testserver.FreeAddrs(t, 1)[0], t.TempDir()
			d := startJobd(t, "--addr", addr, dir)
			awaitReady(t, addr, nil)
			c, err := jobs.New(jobs.Options{Addrs: []string{addr}})
			require.NoError(t, err)
			defer c.Close()
			for i := range count {
				job := jobs.Job{ID: strconv.Itoa(i), Queue: fmt.Sprint("keep=", i%5 == 0), Payload: bytes.Repeat([]byte("x"), 100_000)}
				_, err := c.Submit(t.Context(), job)
				require.NoError(t, err)
			}
			require.NoError(t, d.Signal(syscall.SIGTERM)) // restart, because a removed file stays readable while it is open
			require.Equal(t, exitDone, d.exitCode())
			d = startJobd(t, "--addr", addr, dir)
			awaitReady(t, addr, nil)

			files, err := filepath.Glob(filepath.Join(dir, "pebble", "*.blob"))
			require.NoError(t, err)
			for _, file := range files {
				if info, err := os.Stat(file); err == nil && info.Size() > 3<<20 {
					require.NoError(t, damage(file))
					break
				}
			}
			_, _ = c.CancelAll(t.Context(), jobs.Filter{Queue: "keep=false"}) // the node may stop before it answers
			require.Equal(t, exitFailed, d.exitCode(), d.Output())
			require.Contains(t, d.Output(), "damaged directory")
			require.Contains(t, d.Output(), "Keep this directory")
		})
	}
}
