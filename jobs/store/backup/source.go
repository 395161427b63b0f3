package backup

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"workmanager/jobs/lib/lazyregexp"
	"workmanager/jobs/store"
)

// A source is a backup that is read once, from start to end.
type source struct {
	name          string
	body          io.Reader // the database and the blobs
	databaseBytes int64

	// want is the parsed trailer. line is the part of the trailer that the backup's checksum covers. For a stream,
	// both are unset until body has been read almost to its end.
	want description
	line []byte

	err error // why a stream has ended without a valid trailer
}

const (
	// sqliteHeaderBytes is the size of the header of an SQLite file; see https://sqlite.org/fileformat.html.
	sqliteHeaderBytes = 100
	// sniffBytes is enough for checkFormat.
	sniffBytes = 512
)

// openFile opens a backup and parses the trailer. The caller closes the file.
func openFile(name string) (*source, *os.File, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, nil, fmt.Errorf("open the backup: %w", err)
	}
	src := &source{name: name}
	if err := src.readTrailer(f); err != nil {
		_ = f.Close() // read-only
		return nil, nil, src.incomplete(err)
	}
	src.body, src.databaseBytes = io.LimitReader(f, src.want.Bytes), databaseBytes(&src.want.Info)
	return src, f, nil
}

func (s *source) incomplete(cause error) error {
	return fmt.Errorf("%s is not a complete backup: %w", s.name, cause)
}

func (s *source) readTrailer(f *os.File) error {
	fi, err := f.Stat()
	if err != nil || !fi.Mode().IsRegular() {
		return errors.New("not a regular file; give - to read a pipe from stdin")
	}
	head := make([]byte, min(sniffBytes, fi.Size()))
	if _, err := f.ReadAt(head, 0); err != nil {
		return err
	}
	if err := checkFormat(head); err != nil {
		return err
	}
	tail := make([]byte, min(maxTrailerBytes, fi.Size()))
	if _, err := f.ReadAt(tail, fi.Size()-int64(len(tail))); err != nil {
		return err
	}
	return s.parseTrailer(tail, fi.Size())
}

// checkFormat returns an error unless head is the start of a backup.
func checkFormat(head []byte) error {
	const sqliteMagic, tarMagicOffset = "SQLite format 3\x00", 257
	switch {
	case len(head) >= sqliteHeaderBytes && bytes.HasPrefix(head, []byte(sqliteMagic)):
		return nil
	case len(head) == 0:
		return errors.New("it is empty")
	case bytes.HasPrefix(head, []byte("\x1f\x8b")):
		return errors.New("it is compressed; pipe it through gunzip")
	case bytes.HasPrefix(head, []byte("\x28\xb5\x2f\xfd")):
		return errors.New("it is compressed; pipe it through unzstd")
	case len(head) > tarMagicOffset && bytes.HasPrefix(head[tarMagicOffset:], []byte("ustar")):
		return errors.New("it is a tar archive; extract the backup first")
	case len(head) < sqliteHeaderBytes:
		return errNoTrailer
	}
	return errors.New("it does not start with a database; it is damaged or has another format")
}

var (
	trailerPattern = lazyregexp.New(`\n` + trailerMark + `(\{[^\n]*\}) ([0-9a-f]{64})\n$`)
	errNoTrailer   = errors.New("the trailer is missing; it is truncated, damaged at its end, or has another format")
)

// parseTrailer sets s.want and s.line from the last bytes of a backup of the given size.
func (s *source) parseTrailer(tail []byte, size int64) error {
	m := trailerPattern.Compiled().FindSubmatchIndex(tail)
	if m == nil {
		return errNoTrailer
	}
	if err := json.NewDecoder(bytes.NewReader(tail[m[2]:m[3]])).Decode(&s.want); err != nil {
		return errors.New("the trailer is damaged")
	}
	s.want.SHA256 = string(tail[m[4]:m[5]])
	s.line = tail[m[0]:m[3]]
	info := &s.want.Info
	if info.Contents < 0 || info.Contents > size || info.ContentBytes < 0 || databaseBytes(info) < 0 {
		return errors.New("the trailer is damaged: it has invalid sizes")
	}
	if want := info.Bytes + int64(len(tail)-m[0]); size != want {
		return fmt.Errorf("it is damaged: it has %d bytes, but its trailer implies %d", size, want)
	}
	return nil
}

// openStream checks the start of a backup.
func openStream(r io.Reader) (*source, error) {
	in := bufio.NewReaderSize(r, copyBuffer+maxTrailerBytes)
	src := &source{name: "the stream"}
	head, err := in.Peek(sniffBytes)
	if err != nil && err != io.EOF {
		return nil, fmt.Errorf("read the backup: %w", err)
	}
	if err := checkFormat(head); err != nil {
		return nil, src.incomplete(err)
	}
	pageBytes, pages := binary.BigEndian.Uint16(head[16:]), binary.BigEndian.Uint32(head[28:])
	if schema := int64(binary.BigEndian.Uint32(head[60:])); schema > int64(store.LatestSchema()) {
		return nil, fmt.Errorf("the stream has schema %d, this release knows up to %d: it is damaged, or needs a newer release", schema, store.LatestSchema())
	}
	src.body, src.databaseBytes = &streamBody{src: src, in: in}, int64(pageBytes)*int64(pages)
	return src, nil
}

// streamBody reads a stream up to its trailer. It holds back the last maxTrailerBytes that it has received, which may
// contain the trailer, until the stream ends.
type streamBody struct {
	src  *source
	in   *bufio.Reader
	read int64     // bytes consumed from in
	rest io.Reader // the end of the body, once the trailer is parsed
}

func (b *streamBody) Read(p []byte) (int, error) {
	if b.src.err != nil {
		return 0, b.src.err
	}
	if b.rest != nil {
		return b.rest.Read(p)
	}
	p = p[:min(len(p), copyBuffer)]
	ahead, err := b.in.Peek(len(p) + maxTrailerBytes)
	if err == nil {
		n, err := b.in.Read(p)
		b.read += int64(n)
		return n, err
	}
	if err != io.EOF {
		return 0, err
	}
	tail := ahead[max(len(ahead)-maxTrailerBytes, 0):]
	if err := b.src.parseTrailer(tail, b.read+int64(len(ahead))); err != nil {
		b.src.err = b.src.incomplete(err)
		return 0, b.src.err
	}
	b.rest = bytes.NewReader(ahead[:b.src.want.Bytes-b.read])
	return b.rest.Read(p)
}
