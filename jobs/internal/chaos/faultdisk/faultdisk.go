// Package faultdisk is the file system of the nodes in a chaos run. It wraps the operating system's
// file system. An [Order] in a control file makes a sync slow, hang, fail or trigger a simulated
// power cut. Only file contents can be lost; changes to directories are always durable. The product
// does not import this package.
package faultdisk

import (
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Effect is what happens to a sync.
type Effect string

// The effects. Fail and PowerCut happen once, and the process then removes the control file.
const (
	Stall    Effect = "stall"     // syncs hang until the control file is removed
	Slow     Effect = "slow"      // each sync takes Order.Delay
	Fail     Effect = "fail"      // the sync returns EIO, and the file loses its unsynced writes
	PowerCut Effect = "power cut" // all files lose their unsynced writes, and the process is killed
)

// Order describes a disk fault to inject. It is stored in the control file as JSON.
type Order struct {
	Effect Effect
	Suffix string // only syncs of files with this suffix are affected; empty means all
	Skip   int    // number of syncs that succeed before Fail or PowerCut is triggered
	Seed   uint64 // unless 0, a random prefix of each file's unsynced writes survives a power cut
	Delay  time.Duration
}

// ControlFile returns the name of the control file for a data directory.
func ControlFile(dir string) string { return dir + ".disk" }

// New returns the file system for a data directory.
func New(dir string) vfs.FS {
	d := &disk{FS: vfs.Default, control: ControlFile(dir), exit: kill}
	d.mu.dirty = map[*file]bool{}
	return d
}

func kill() {
	if self, err := os.FindProcess(os.Getpid()); err == nil && self.Kill() == nil {
		time.Sleep(time.Hour)
	}
	os.Exit(2)
}

type disk struct {
	vfs.FS
	control string
	exit    func()
	mu      struct {
		sync.Mutex // held during each write, and never released after a power cut
		dirty      map[*file]bool
		syncs      int // syncs counted toward Order.Skip
	}
}

// file is an open file that records how to undo its unsynced writes. The disk's lock guards the
// undo and closed fields.
type file struct {
	vfs.File
	d    *disk
	raw  *os.File // stays open after Close while there are unsynced writes
	next int64    // offset of the next Write

	undo   []change
	closed bool
}

// change is the undo record of one write.
type change struct {
	at, size int64 // offset of the write, and file size before it
	old      []byte
}

func (d *disk) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.Create(name, c)
	return d.track(name, f, err)
}

func (d *disk) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := d.FS.OpenReadWrite(name, c, opts...)
	return d.track(name, f, err)
}

func (d *disk) track(name string, f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	raw, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &file{File: f, d: d, raw: raw}, nil
}

func (f *file) Write(b []byte) (int, error) {
	n, err := f.WriteAt(b, f.next)
	f.next += int64(n)
	return n, err
}

func (f *file) WriteAt(b []byte, at int64) (int, error) {
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	size, err := f.raw.Seek(0, io.SeekEnd)
	if err != nil {
		return 0, err
	}
	old := make([]byte, max(0, min(int64(len(b)), size-at)))
	if _, err := f.raw.ReadAt(old, at); err != nil {
		return 0, err
	}
	f.undo, f.d.mu.dirty[f] = append(f.undo, change{at, size, old}), true
	return f.raw.WriteAt(b, at)
}

func (f *file) Close() error {
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	f.closed = true
	f.forgetLocked(0)
	return f.File.Close()
}

// forgetLocked makes the oldest n unsynced writes durable.
func (f *file) forgetLocked(n int) {
	f.undo = slices.Delete(f.undo, 0, n)
	if len(f.undo) > 0 {
		return
	}
	delete(f.d.mu.dirty, f)
	if f.closed {
		_ = f.raw.Close()
	}
}

// revertLocked undoes the unsynced writes, except for the oldest ones, whose number is given by
// keep.
func (f *file) revertLocked(keep int) {
	for _, c := range slices.Backward(f.undo[keep:]) {
		if _, err := f.raw.WriteAt(c.old, c.at); err != nil || f.raw.Truncate(c.size) != nil {
			panic("faultdisk: cannot undo a write to " + f.raw.Name())
		}
	}
	f.forgetLocked(len(f.undo))
}

func (f *file) Sync() error                       { return f.SyncData() }
func (f *file) SyncTo(int64) (full bool, _ error) { return false, nil }

// SyncData injects the fault in the control file, if any, and otherwise marks the writes as
// durable. It does no real sync, because power cuts are only simulated.
func (f *file) SyncData() error {
	d, order := f.d, f.order()
	for ; order.Effect == Stall; order = f.order() {
		time.Sleep(20 * time.Millisecond)
	}
	if order.Effect == Slow {
		time.Sleep(order.Delay)
		order = Order{}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if order.Effect != "" {
		d.mu.syncs++
	}
	if d.mu.syncs <= order.Skip || order.Effect == "" || os.Remove(d.control) != nil {
		f.forgetLocked(len(f.undo))
		return nil
	}
	if order.Effect == Fail {
		f.revertLocked(0)
		return &os.PathError{Op: "sync", Path: f.raw.Name(), Err: syscall.EIO}
	}
	rnd := rand.New(rand.NewPCG(order.Seed, 0))
	for dirty := range d.mu.dirty {
		keep := 0
		if order.Seed != 0 {
			keep = rnd.IntN(len(dirty.undo) + 1)
		}
		dirty.revertLocked(keep)
	}
	d.exit()
	return nil
}

// order reads the control file. It returns the zero Order if no fault applies to f.
func (f *file) order() (o Order) {
	text, err := os.ReadFile(f.d.control)
	if err != nil || json.Unmarshal(text, &o) != nil || !strings.HasSuffix(f.raw.Name(), o.Suffix) {
		return Order{}
	}
	return o
}
