package journal

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// Segment is the directory that one invocation has written or is writing.
type Segment struct {
	Name  string // unique, and sorts by the time of creation
	Scope string // "" in the history
	Dir   string
	// Invocation is nil until the journal's first entry has been read.
	Invocation *Invocation

	state   string     // the state directory
	renewal *sync.Once // a pointer, so that a Segment can be copied
}

func newSegment(state, scope, name string) *Segment {
	return &Segment{Name: name, Scope: scope, Dir: filepath.Join(scopeDir(state, scope), name), state: state, renewal: new(sync.Once)}
}

func (s *Segment) path(name string) string { return filepath.Join(s.Dir, name) }

// InHistory returns the segment at its location in the history, to which it moves when its run finishes.
func (s *Segment) InHistory() *Segment {
	moved := newSegment(s.state, "", s.Name)
	moved.Invocation = s.Invocation
	return moved
}

// JournalStamp returns the state of the segment's journal. Mtime is the time of its last entry, or of Renew.
func (s *Segment) JournalStamp() Stamp { return Stat(s.path(journalName)) }

// Read calls visit for each entry from offset on, and returns the offset of the next entry to be written.
func (s *Segment) Read(offset int64, visit func(Entry) error) (next int64, _ error) {
	return s.scan(offset, func(_ int64, frame []byte) error {
		e, err := decodeEntry(frame[frameHeaderSize:])
		switch {
		case err != nil:
			return nil // the job of a malformed record runs again
		case e.Invocation != nil:
			s.Invocation = e.Invocation
		case e.Record != nil:
			e.Record.Source = s
		}
		return visit(e)
	})
}

// ReadInvocation sets s.Invocation, unless the journal is still empty.
func (s *Segment) ReadInvocation() error {
	if _, err := s.Read(0, func(Entry) error { return io.EOF }); err != io.EOF {
		return err
	}
	return nil
}

// scan calls visit for each intact frame from offset on, and returns the end of the last one. frame is
// valid only during the call. A power cut or a full disk may have left a partial frame, and a frame may
// be in the process of being written.
func (s *Segment) scan(offset int64, visit func(offset int64, frame []byte) error) (end int64, _ error) {
	return scanFile(s.path(journalName), offset, visit)
}

func scanFile(path string, offset int64, visit func(offset int64, frame []byte) error) (end int64, _ error) {
	f, err := os.Open(path) // NFS shows the writes of another host only to a new descriptor
	if errors.Is(err, fs.ErrNotExist) {
		return offset, nil
	}
	if err != nil {
		return offset, err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil || info.Size() <= offset {
		return offset, err
	}

	size := info.Size()
	r := bufio.NewReaderSize(io.NewSectionReader(f, offset, size-offset), int(min(size-offset, 256<<10)))
	var frame []byte
	for end = offset; offset+frameHeaderSize < size; offset += int64(len(frame)) {
		header, err := r.Peek(frameHeaderSize)
		if err != nil {
			return end, ignoreEOF(err)
		}
		length := int64(binary.LittleEndian.Uint32(header))
		if length > maxPayloadSize || offset+frameHeaderSize+length > size {
			break
		}

		frame = slices.Grow(frame[:0], int(frameHeaderSize+length))[:frameHeaderSize+length]
		if _, err := io.ReadFull(r, frame); err != nil {
			return end, ignoreEOF(err)
		}

		if length == 0 { // bytes that are not written yet, or were lost
			break
		}
		if !isIntact(frame) {
			continue
		}

		if err := visit(offset, frame); err != nil {
			return end, err
		}
		end = offset + int64(len(frame))
	}
	return end, nil
}

func ignoreEOF(err error) error {
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		return nil
	}
	return err
}

// The errors for a blob that cannot be read.
var (
	ErrDeleted = errors.New("the stored output was deleted")
	ErrDamaged = errors.New("the stored output is damaged")
)

// blobPath returns the file that has a blob, and the blob's offset in the file.
func (s *Segment) blobPath(b Blob) (path string, offset int64) {
	if b.Location == InFile {
		return s.path(outputPrefix + strconv.FormatInt(b.Offset, 10)), 0
	}
	return s.path(outputsName), b.Offset
}

// HasBlob reports whether the file of a blob still exists. An empty blob needs none.
func (s *Segment) HasBlob(b Blob) bool {
	path, _ := s.blobPath(b)
	return b.Size == 0 || Stat(path).Exists()
}

// BlobReader reads a stored blob.
type BlobReader struct {
	*io.SectionReader
	file *os.File
}

func (r *BlobReader) Close() error {
	if r.file == nil {
		return nil
	}
	return r.file.Close()
}

// OpenBlob verifies a blob of this segment and returns a reader for it. The error may be ErrDeleted or ErrDamaged.
func (s *Segment) OpenBlob(b Blob) (*BlobReader, error) {
	r, err := s.openUnverified(b)
	if err != nil || b.Size == 0 {
		return r, err
	}
	sum, err := checksumOf(io.NewSectionReader(r, 0, b.Size), b.Size)
	if err != nil || sum != b.CRC {
		_ = r.Close() // the file was only read
		return nil, ErrDamaged
	}
	return r, nil
}

func (s *Segment) openUnverified(b Blob) (*BlobReader, error) {
	if b.Size == 0 {
		return &BlobReader{SectionReader: io.NewSectionReader(strings.NewReader(""), 0, 0)}, nil
	}
	if b.Size < 0 || b.Offset < 0 {
		return nil, ErrDamaged
	}
	if b.Location != InOutputs && b.Location != InFile {
		return nil, ErrDeleted
	}

	path, offset := s.blobPath(b)
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, ErrDeleted
	}
	if err != nil {
		return nil, fmt.Errorf("read the stored output: %w", err)
	}
	return &BlobReader{io.NewSectionReader(f, offset, b.Size), f}, nil
}

// checksumOf returns the checksum of the next size bytes of r.
func checksumOf(r io.Reader, size int64) (uint32, error) {
	h := crc32.New(crcTable())
	n, err := io.CopyBuffer(h, r, make([]byte, min(size, 128<<10)))
	if err == nil && n != size {
		err = io.ErrUnexpectedEOF
	}
	return h.Sum32(), err
}

// Size returns the bytes of all files of the segment, and how many of them are outputs and logs.
func (s *Segment) Size() (total, outputs int64) {
	entries, _ := os.ReadDir(s.Dir) // a segment that has just moved counts as empty
	for _, e := range entries {
		size := Stat(s.path(e.Name())).Size
		total += size
		if e.Name() != journalName && e.Name() != liveName {
			outputs += size
		}
	}
	return total, outputs
}

// RemoveOutputs deletes all stored outputs and logs, and keeps the records.
func (s *Segment) RemoveOutputs() { s.removeFiles(outputsName, outputPrefix, logPrefix) }

// removeFiles deletes the files whose names have one of the prefixes.
func (s *Segment) removeFiles(prefixes ...string) {
	entries, _ := os.ReadDir(s.Dir) // the next sweep tries again
	for _, e := range entries {
		if slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(e.Name(), prefix) }) {
			_ = os.Remove(s.path(e.Name())) // the next sweep tries again
		}
	}
}

// Remove deletes the segment. The journal goes first, so that no record outlives its output.
func (s *Segment) Remove() error {
	if err := os.Remove(s.path(journalName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.RemoveAll(s.Dir)
}
