package policy

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// lastRecord is the JSON file format for remembering, across runs, which server or process to try
// first. Last is the name of the one that succeeded most recently.
type lastRecord struct {
	Last string `json:"last"`
}

// ErrCorrupt is wrapped by the error of [LoadLast] if the file exists but is not in the format that
// [StoreLast] writes.
var ErrCorrupt = errors.New("corrupt")

// LoadLast returns the name of the server or process that succeeded last, so that the caller can
// try it first. It reads the file that [StoreLast] wrote, and returns "" if there is no such file.
func LoadLast(file string) (name string, err error) {
	b, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	var l lastRecord
	d := json.NewDecoder(bytes.NewReader(bytes.TrimPrefix(b, []byte("\ufeff"))))
	d.DisallowUnknownFields()
	if err := d.Decode(&l); err != nil || l.Last == "" || d.More() {
		return "", fmt.Errorf("%s is %w: it holds %.60q, want {\"last\":\"NAME\"}", file, ErrCorrupt, b)
	}
	return l.Last, nil
}

// StoreLast saves name, which identifies the server or process that succeeded last, in file. A
// later process can read it with [LoadLast] and try that one first. StoreLast creates missing
// directories.
//
// The file is replaced atomically: it holds either the old or the new content, even if the process
// or the machine crashes. If several processes store concurrently, the last writer wins.
func StoreLast(file, name string) (err error) {
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(file), filepath.Base(file)+".*.new")
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.Remove(f.Name()))
		}
	}()
	b, err := json.Marshal(lastRecord{name})
	if err == nil {
		_, err = f.Write(append(b, '\n'))
	}
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), file)
}
