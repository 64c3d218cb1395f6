package store

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"os"
)

// The layout of a bbolt file, version 2. Integers are in the machine's byte order.
//
//	page header     id:8 type:2 count:2 overflow:4
//	meta            magic:4 version:4 pageSize:4 flags:4 root:8 sequence:8 freelist:8 pages:8 tx:8 FNV-1a:8
//	branch element  offset:4 keySize:4 child:8
//	leaf element    isBucket:4 offset:4 keySize:4 valueSize:4
//	bucket value    root:8 sequence:8, then an inline page if root is 0
const (
	headerSize, elementSize, bucketSize, metaSize = 16, 16, 16, 64
	branchPage, leafPage                          = 1, 2
)

var native = binary.NativeEndian

// verifyPages checks the structure of a bbolt file before bbolt walks it. If a meta page is
// damaged, bbolt silently drops the last transaction, although it was acknowledged. Other damage
// makes bbolt panic or loop in its own goroutine, even in Tx.Check.
func verifyPages(name string, pageSize int) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	var root, pages, newest uint64
	for id := range 2 {
		meta, sum := make([]byte, metaSize), fnv.New64a()
		if _, err := f.ReadAt(meta, int64(id*pageSize+headerSize)); err != nil {
			return err
		}
		// A meta record lies within one sector, so a power cut does not tear it.
		_, _ = sum.Write(meta[:56])
		if sum.Sum64() != native.Uint64(meta[56:]) {
			return fmt.Errorf("meta page %d fails its checksum", id)
		}
		if tx := native.Uint64(meta[48:]); tx >= newest {
			root = native.Uint64(meta[16:])
			pages = native.Uint64(meta[40:])
			newest = tx
		}
	}
	file, err := f.Stat()
	if err != nil {
		return err
	}
	if want := int64(pages) * int64(pageSize); file.Size() < want {
		return fmt.Errorf("it is truncated to %d of %d bytes", file.Size(), want)
	}
	return pageWalk{f, uint64(pageSize), make([]bool, pages)}.visit(root, nil, nil)
}

type pageWalk struct {
	file     *os.File
	pageSize uint64
	seen     []bool
}

func malformed(id uint64) error { return fmt.Errorf("page %d is malformed", id) }

// visit checks a subtree whose keys must be in [low, high); nil is unbounded.
func (w pageWalk) visit(id uint64, low, high []byte) error {
	page := make([]byte, headerSize)
	if _, err := w.file.ReadAt(page, int64(id*w.pageSize)); err != nil {
		return fmt.Errorf("page %d: %w", id, err)
	}
	count := 1 + uint64(native.Uint32(page[12:]))
	for i := range count {
		if native.Uint64(page) != id || id+i >= uint64(len(w.seen)) || w.seen[id+i] {
			return malformed(id)
		}
		w.seen[id+i] = true
	}
	page = make([]byte, count*w.pageSize)
	if _, err := w.file.ReadAt(page, int64(id*w.pageSize)); err != nil {
		return err
	}
	return w.elements(id, page, low, high)
}

func (w pageWalk) elements(id uint64, page, low, high []byte) error {
	if len(page) < headerSize {
		return malformed(id)
	}
	kind, count := native.Uint16(page[8:]), int(native.Uint16(page[10:]))
	if kind != leafPage && (kind != branchPage || count == 0) || headerSize+count*elementSize > len(page) {
		return malformed(id)
	}
	for i := count - 1; i >= 0; i-- { // go backward, so that each key is the upper bound for the previous one
		e := page[headerSize+i*elementSize:]
		field := func(n int) uint64 { return uint64(native.Uint32(e[4*n:])) }
		offset := field(0)
		keySize := field(1)
		valueSize := uint64(0)
		if kind == leafPage {
			offset = field(1)
			keySize = field(2)
			valueSize = field(3)
		}
		if keySize == 0 || offset+keySize+valueSize > uint64(len(e)) {
			return malformed(id)
		}
		key, value := e[offset:][:keySize], e[offset+keySize:][:valueSize]
		// A page's first key must equal its key in the parent, because bbolt looks it up by that
		// key.
		if i == 0 && low != nil && !bytes.Equal(key, low) || high != nil && bytes.Compare(key, high) >= 0 {
			return malformed(id)
		}
		var err error
		switch {
		case kind == branchPage:
			err = w.visit(native.Uint64(e[8:]), key, high)
		case field(0) == 0:
		case field(0) != 1 || len(value) < bucketSize:
			err = malformed(id)
		case native.Uint64(value) == 0:
			err = w.elements(id, value[bucketSize:], nil, nil)
		default:
			err = w.visit(native.Uint64(value), nil, nil)
		}
		if err != nil {
			return err
		}
		high = key
	}
	return nil
}
