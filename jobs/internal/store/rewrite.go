package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Pebble 2.1 panics on its own goroutine if a read or a checksum fails while it rewrites a blob
// file. The only error that it handles there is a failure to create the output. So when Pebble
// creates the output, the Store loads and verifies the input, which Pebble then reads from memory.
// Memory use is bounded: Pebble rewrites one file at a time, and a file is at most as large as a
// write buffer.

// rewriteOutput is the write category with which Pebble creates the output of a blob file rewrite.
const rewriteOutput vfs.DiskWriteCategory = "pebble-blob-file-rewrite"

// rewriteInput is the blob file that is being rewritten.
type rewriteInput struct {
	name    string // base name of the file
	content atomic.Pointer[bytes.Reader]
}

func (s *Store) beginRewrite(i pebble.BlobFileRewriteInfo) {
	s.rewrite.Store(&rewriteInput{name: fmt.Sprintf("%s.blob", i.Input.DiskFileNum)})
}

// endRewrite is called when a blob file rewrite finishes. It handles the rewrite's error, which
// Pebble does not report as a background error.
func (s *Store) endRewrite(i pebble.BlobFileRewriteInfo) {
	s.rewrite.Store(nil)
	if i.Err != nil {
		s.backgroundError(i.Err)
	}
}

// loadRewriteInput reads the blob file that is being rewritten into memory and verifies it. It
// fails the Store if the file is damaged.
func (s *Store) loadRewriteInput() error {
	input := s.rewrite.Load()
	content, err := s.readBlobFile(input.name)
	if err == nil {
		err = catchPanic(func() error { return verifyBlocks(content) })
	}
	if err != nil { // return only the text, since Pebble would react to the wrapped cause
		return errors.New(s.fail(damaged(s.path(databaseDir, input.name), err)).Error())
	}
	input.content.Store(bytes.NewReader(content))
	return nil
}

// readBlobFile reads a whole blob file. It uses ReadAt, which timedFS records, so that a stall is
// noticed.
func (s *Store) readBlobFile(name string) ([]byte, error) {
	f, err := s.o.FS.Open(s.path(databaseDir, name))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	content := make([]byte, info.Size())
	_, err = f.ReadAt(content, 0)
	return content, err
}

// verifyBlocks checks all checksums of a blob file. It decodes the index block itself, because
// Pebble does not export that decoder. The block is a 4-byte header and two columns, of which the
// second holds the offsets of the value blocks.
func verifyBlocks(content []byte) error {
	ctx := context.Background()
	readable, err := sstable.NewSimpleReadable(vfs.NewMemFile(content))
	if err != nil {
		return err
	}
	r, err := blob.NewFileReader(ctx, readable, blob.FileReaderOptions{})
	if err != nil {
		return err
	}
	defer r.Close()
	index, err := r.ReadIndexBlock(ctx, block.NoReadEnv, nil)
	if err != nil {
		return err
	}
	defer index.Release()
	d := colblk.DecodeBlock(index.BlockData(), 4)
	offsets := colblk.DecodeColumn(&d, 1, d.Rows()+1, colblk.DataTypeUint, colblk.DecodeUnsafeUints)
	for i := range d.Rows() {
		h := block.Handle{Offset: offsets.At(i), Length: offsets.At(i+1) - offsets.At(i) - block.TrailerLen}
		values, err := r.ReadValueBlock(ctx, block.NoReadEnv, nil, h)
		if err != nil {
			return err
		}
		values.Release()
	}
	return nil
}

// blobFile is an open blob file. While Pebble rewrites it, reads are served from the verified copy
// in memory.
type blobFile struct {
	vfs.File
	s    *Store
	name string
}

func (s *Store) newBlobFile(f vfs.File, path string) blobFile {
	return blobFile{f, s, filepath.Base(path)}
}

func (f blobFile) ReadAt(b []byte, at int64) (int, error) {
	if input := f.s.rewrite.Load(); input != nil && input.name == f.name {
		if content := input.content.Load(); content != nil {
			return content.ReadAt(b, at)
		}
	}
	return f.File.ReadAt(b, at)
}
