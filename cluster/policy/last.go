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

// last is what the file holds.
type last struct {
	Last string `json:"last"`
}

// ErrCorrupt says that a file is there and does not hold what StoreLast writes.
var ErrCorrupt = errors.New("corrupt")

// LoadLast returns the name that was given to StoreLast; empty when there is no such file.
func LoadLast(file string) (name string, err error) {
	b, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	var l last
	d := json.NewDecoder(bytes.NewReader(bytes.TrimPrefix(b, []byte("\ufeff"))))
	d.DisallowUnknownFields()
	if err := d.Decode(&l); err != nil || l.Last == "" || d.More() {
		return "", fmt.Errorf("%s is %w: it holds %.60q, want {\"last\":\"NAME\"}", file, ErrCorrupt, b)
	}
	return l.Last, nil
}

// StoreLast keeps the name of the member that succeeded last, for the Pool.First of the next Run. The
// file has the old content or the new one at any time, whatever ends the process or the machine. Of
// several processes the last one wins. A directory that is missing is made.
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
	b, err := json.Marshal(last{name})
	if err == nil {
		_, err = f.Write(append(b, '\n'))
	}
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), file)
}
