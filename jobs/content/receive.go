package content

import (
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"workmanager/jobs"
)

// bufferBytes is written at once. It is the memory that an upload takes.
const bufferBytes = 256 << 10

// behindBytes is from where on a content goes to the disk as it streams in: else every commit
// would wait behind the sync at its end.
const behindBytes = 8 * bufferBytes

var buffers = sync.Pool{New: func() any { return new([bufferBytes]byte) }}

// Receive reads a content of at most max bytes from r and returns it held. It
// is durable then, except for a small one, which is in Small. A content over a
// limit, or without room, gets a *jobs.Error; it needs the room while it streams,
// even if the same is there already. After any error nothing is left. The end of
// ctx is noticed between two reads.
func (f *Files) Receive(ctx context.Context, r io.Reader, max int64) (*Held, error) {
	return f.receive(ctx, r, max, false)
}

// ReceiveCopy is Receive for a content that the peer has accepted. Only the disk limits it:
// an output that had to wait for room would keep the input that takes the room.
func (f *Files) ReceiveCopy(ctx context.Context, r io.Reader, size int64) (*Held, error) {
	if room, err := f.room(0, true); err == nil && size > SmallBytes && size > room.left {
		return nil, f.noRoom(room) // before it is sent
	}
	return f.receive(ctx, r, size, true)
}

func (f *Files) receive(ctx context.Context, r io.Reader, max int64, copied bool) (*Held, error) {
	in := &input{ctx: ctx, r: r, left: max, max: max}
	head := make([]byte, SmallBytes+1)
	n, err := in.fill(head)
	if err == io.EOF && n <= SmallBytes {
		return &Held{Sum: sha512.Sum512(head[:n]), Size: int64(n), Small: head[:n:n]}, nil
	}
	if err != nil && err != io.EOF {
		return nil, err
	}
	p, err := f.newPartial()
	if err != nil {
		return nil, err
	}
	defer p.remove()
	p.copied = copied
	sum, err := p.copy(in, head)
	if err != nil {
		return nil, err
	}
	f.dropIfDamaged(sum)
	if h, ok := f.Hold(sum); ok {
		if h.Size == p.size {
			return h, nil
		}
		h.Release() // damaged: it is replaced
	}
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("receive a content: %w", err)
	}
	if err := p.file.Sync(); err != nil {
		return nil, explain("write a content", err)
	}
	return p.place(sum)
}

// input is what a caller sends.
type input struct {
	ctx  context.Context
	r    io.Reader
	left int64 // of max
	max  int64
	end  bool
}

// fill reads until b is full. The error is io.EOF if the content has ended.
func (in *input) fill(b []byte) (n int, err error) {
	for n < len(b) && !in.end {
		if err := in.ctx.Err(); err != nil {
			return n, fmt.Errorf("receive a content: %w", err)
		}
		m, err := in.r.Read(b[n:])
		n += m
		if in.left -= int64(m); in.left < 0 {
			return n, tooLarge(in.max)
		}
		if in.end = err == io.EOF; err != nil && !in.end {
			return n, fmt.Errorf("receive a content: %w", err)
		}
	}
	if in.end {
		return n, io.EOF
	}
	return n, nil
}

func tooLarge(max int64) error {
	return jobs.Errorf(jobs.CodeTooLarge, "the content is larger than %s: send less, or raise --max-input-bytes", words(max))
}

// partial is a content on its way to the disk.
type partial struct {
	files  *Files
	file   *os.File
	size   int64 // written, and counted in Files.coming
	copied bool  // see ReceiveCopy
	named  bool  // it has got the name of its content
}

func (f *Files) newPartial() (*partial, error) {
	if err := f.prepare(); err != nil {
		return nil, explain("make a folder for contents", err)
	}
	file, err := os.CreateTemp(filepath.Join(f.dir, tmpName), "")
	if err != nil {
		return nil, explain("create a file for a content", err)
	}
	return &partial{files: f, file: file}, nil
}

// copy writes head and the rest of in, and returns the hash of both.
func (p *partial) copy(in *input, head []byte) (jobs.Value, error) {
	buf := buffers.Get().(*[bufferBytes]byte)
	defer buffers.Put(buf)
	hash := sha512.New()
	for n, ended := copy(buf[:], head), false; !ended; n = 0 {
		m, err := in.fill(buf[n:])
		if ended = err == io.EOF; err != nil && !ended {
			return jobs.Value{}, err
		}
		b := buf[:n+m]
		if err := p.files.reserveFor(int64(len(b)), p.copied); err != nil {
			return jobs.Value{}, err
		}
		p.size += int64(len(b))
		if _, err = p.file.Write(b); err == nil && p.size > behindBytes {
			err = writeBehind(p.file)
		}
		if err != nil {
			return jobs.Value{}, explain("write a content", err)
		}
		hash.Write(b)
	}
	return jobs.Value(hash.Sum(nil)), nil
}

// place gives the file the name of its content, durably, and holds it. If
// another upload of the same content was faster, its file stays.
func (p *partial) place(sum jobs.Value) (*Held, error) {
	f := p.files
	u := f.begin(sum)
	defer f.end(sum, u)
	name, folder := f.path(sum), &f.folders[sum[0]]
	if info, err := os.Stat(name); err == nil && info.Size() == p.size {
		return f.hold(sum, p.size, u), nil
	}
	if err := folder.make(); err != nil {
		return nil, explain("create a folder for contents", err)
	}
	if err := os.Rename(p.file.Name(), name); err != nil {
		return nil, explain("name a content", err)
	}
	if err := folder.sync(); err != nil {
		err = explain("name a content", err)
		if rm := os.Remove(name); rm != nil {
			err = errors.Join(err, bare(rm))
		}
		f.forget(sum)
		return nil, err
	}
	p.settle(sum)
	if info, err := p.file.Stat(); err == nil {
		f.matched(sum, info)
	}
	return f.hold(sum, p.size, u), nil
}

// settle turns the room of the partial file into that of a content.
func (p *partial) settle(sum jobs.Value) {
	p.named = true
	p.files.mu.Lock()
	defer p.files.mu.Unlock()
	p.files.coming -= p.size
	p.files.keep(sum, p.size)
}

// remove closes the file, and deletes it if it is still a partial one.
func (p *partial) remove() {
	_ = p.file.Close() // it was synced, or is not wanted
	if p.named {
		return
	}
	if err := os.Remove(p.file.Name()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		p.files.opt.Log.Warn("a partial upload stays until the next start", "err", bare(err))
	}
	p.files.mu.Lock()
	defer p.files.mu.Unlock()
	p.files.coming -= p.size
}
