package input

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"slices"
	"strings"
	"sync"

	"workmanager/jobs/lib/textfile"
	"workmanager/node/internal/ctxio"
)

// Stdin is the path that stands for standard input in a List.
const Stdin = "-"

// List is a Source with one record for each non-empty entry of some files.
//
// Lines may end in LF, CRLF or, if a file has no other line ending, CR. The text may be
// UTF-8, or UTF-16 with a byte order mark.
type List struct {
	Paths []string  // read in order
	Stdin io.Reader // read when a path is the constant Stdin
	NUL   bool      // entries end in a NUL byte, and may contain any other byte
	Files bool      // entries are names of input files

	startOnce sync.Once
	start     int64 // the initial offset of Stdin, if that is a regular file
}

// IsRepeatable implements Source, and is true if all lists are regular files.
func (l *List) IsRepeatable() bool {
	return !slices.ContainsFunc(l.Paths, func(path string) bool {
		if path == Stdin {
			return regularFile(l.Stdin) == nil
		}
		info, err := os.Stat(path)
		return err == nil && !info.Mode().IsRegular() // Records reports a missing file
	})
}

func (l *List) Records(ctx context.Context) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		n := 0
		for _, path := range l.Paths {
			err := l.scan(ctx, path, l.openStdin(), func(entry string) error {
				if entry == "" {
					return nil
				}
				n++
				if !yield(Record{N: n, Fields: []string{entry}, IsFile: l.Files}, nil) {
					return errStopped
				}
				return nil
			})
			if err != nil {
				if err != errStopped {
					yield(Record{}, fmt.Errorf("read the list from %s: %w", Describe(path), err))
				}
				return
			}
		}
	}
}

var errStopped = errors.New("the consumer stopped")

// Describe returns a path for a message.
func Describe(path string) string {
	if path == Stdin {
		return "standard input"
	}
	return path
}

func (l *List) scan(ctx context.Context, path string, stdin io.Reader, emit func(string) error) error {
	return Read(ctx, path, stdin, func(in *bufio.Reader) error {
		if l.NUL {
			return scanNUL(in, emit)
		}
		in, err := decode(in)
		if err != nil {
			return err
		}
		return scanLines(in, emit)
	})
}

// Read calls consume with the content of a file, or with stdin for the path Stdin. Reading ends
// when ctx is done. If stdin is a regular file, its offset ends up after the consumed bytes.
func Read(ctx context.Context, path string, stdin io.Reader, consume func(*bufio.Reader) error) error {
	const bufferSize = 64 << 10
	if path != Stdin {
		f, err := os.Open(path)
		if err != nil {
			return errors.Unwrap(err)
		}
		defer f.Close()
		return consume(bufio.NewReaderSize(ctxio.Reader(ctx, f), bufferSize))
	}
	if pass, ok := stdin.(*offsetReader); ok {
		return consume(bufio.NewReaderSize(pass, bufferSize))
	}
	f := regularFile(stdin)
	if f == nil {
		return consume(bufio.NewReaderSize(ctxio.Reader(ctx, stdin), bufferSize))
	}
	in := bufio.NewReaderSize(f, bufferSize)
	err := consume(in)
	_, _ = f.Seek(-int64(in.Buffered()), io.SeekCurrent) // a regular file is seekable
	return err
}

func scanNUL(in *bufio.Reader, emit func(string) error) error {
	for first := true; ; first = false {
		entry, readErr := in.ReadString(0)
		if readErr != nil && readErr != io.EOF {
			return readErr
		}
		if first && strings.HasSuffix(entry, "\n") {
			return errors.New("the list has lines but no NUL byte; remove -0, or write the list with find -print0")
		}
		if err := emit(strings.TrimSuffix(entry, "\x00")); err != nil || readErr == io.EOF {
			return err
		}
	}
}

func scanLines(in *bufio.Reader, emit func(string) error) error {
	for n := 1; ; n++ {
		line, readErr := in.ReadString('\n')
		if readErr != nil && readErr != io.EOF {
			return readErr
		}
		if strings.Contains(line, "\x00") {
			return fmt.Errorf("line %d contains a NUL byte; use -0 for a list from find -print0", n)
		}
		line = strings.TrimRight(line, "\r\n")
		entries := []string{line}
		if n == 1 && strings.Contains(line, "\r") {
			if readErr == io.EOF || isAtEOF(in) {
				entries = strings.Split(line, "\r")
			}
		}
		for _, entry := range entries {
			if err := emit(entry); err != nil {
				return err
			}
		}
		if readErr == io.EOF {
			return nil
		}
	}
}

func isAtEOF(in *bufio.Reader) bool {
	_, err := in.Peek(1)
	return err == io.EOF
}

const utf8BOM = "\xEF\xBB\xBF"

// decode returns the text of in as UTF-8 without a byte order mark.
func decode(in *bufio.Reader) (*bufio.Reader, error) {
	// Peeking further would make a short first line wait for the second. A read error
	// recurs at the next read.
	head, _ := in.Peek(2)
	if string(head) == utf8BOM[:2] {
		head, _ = in.Peek(3)
		if string(head) == utf8BOM {
			_, err := in.Discard(3)
			return in, err
		}
	}
	if string(head) != "\xFF\xFE" && string(head) != "\xFE\xFF" {
		return in, nil
	}
	raw, err := io.ReadAll(in)
	return bufio.NewReader(bytes.NewReader(textfile.Decode(raw))), err
}
