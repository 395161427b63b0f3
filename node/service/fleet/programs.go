package fleet

import (
	"crypto/sha256"
	"debug/elf"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/web/server"
)

// selfPath is the running program, even if the file was replaced.
const selfPath = "/proc/self/exe"

// elfMachines lists the CPU architectures that instances may have.
var elfMachines = map[string]elf.Machine{"amd64": elf.EM_X86_64, "arm64": elf.EM_AARCH64}

// Programs are builds of this binary for instances, by architecture: the running binary, and the
// binaries in a directory. The files stay open, so the served bytes match the hash even if a file
// is replaced.
type Programs struct {
	dir    string
	byArch map[string]*program
}

type program struct {
	file    *os.File
	name    string
	once    sync.Once // guards the rest
	sha256  string
	size    int64
	modTime time.Time
	err     error
}

// OpenPrograms opens the running binary and, unless dir is "", the binaries in dir. A binary in dir that was not
// built for Linux is an error.
func OpenPrograms(dir string) (*Programs, error) {
	p := &Programs{dir: dir, byArch: map[string]*program{}}
	if runtime.GOOS == "linux" && elfMachines[runtime.GOARCH] != 0 {
		if err := p.open(runtime.GOARCH, selfPath); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, errors.Join(fmt.Errorf("open the running program: %w", err), p.Close())
		}
	}
	if dir == "" {
		return p, nil
	}
	if fi, err := os.Stat(dir); err != nil || !fi.IsDir() {
		return nil, errors.Join(fmt.Errorf("--binaries %s is not a directory", dir), p.Close())
	}
	for arch := range elfMachines {
		if p.byArch[arch] != nil {
			continue // the running binary already serves this architecture
		}
		if err := p.open(arch, filepath.Join(dir, binaryName(arch))); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, errors.Join(fmt.Errorf("--binaries: %w", err), p.Close())
		}
	}
	return p, nil
}

// binaryName returns the file name of an architecture's binary.
func binaryName(arch string) string { return "workmanager-linux-" + arch }

func (p *Programs) open(arch, name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	e, err := elf.NewFile(f)
	if err != nil || e.Machine != elfMachines[arch] || e.Type != elf.ET_EXEC && e.Type != elf.ET_DYN {
		return errors.Join(fmt.Errorf("%s is not a program for linux/%s", name, arch), f.Close())
	}
	p.byArch[arch] = &program{file: f, name: name}
	return nil
}

func (p *Programs) Close() error {
	var errs []error
	for _, x := range p.byArch {
		errs = append(errs, x.file.Close())
	}
	return errors.Join(errs...)
}

// Program returns the program for an architecture. See server.Programs.
func (p *Programs) Program(arch string) (server.Program, error) {
	x := p.byArch[arch]
	if x == nil {
		return server.Program{}, jobs.Errorf(jobs.CodeNoRoute, "%s", p.missingBinaryMessage(arch))
	}
	if err := x.hash(); err != nil {
		return server.Program{}, err
	}
	if fi, err := x.file.Stat(); err != nil || fi.Size() != x.size || !fi.ModTime().Equal(x.modTime) {
		return server.Program{}, jobs.Errorf(jobs.CodeUnavailable, "%s has changed since this node hashed it: restart the node", filepath.Base(x.name))
	}
	return server.Program{ReaderAt: x.file, Size: x.size, SHA256: x.sha256}, nil
}

// hash hashes the file on first use, in about 0.1 s.
func (x *program) hash() error {
	x.once.Do(func() {
		fi, err := x.file.Stat()
		if err != nil {
			x.err = fmt.Errorf("hash %s: %w", x.name, err)
			return
		}
		h := sha256.New()
		if _, err := io.Copy(h, io.NewSectionReader(x.file, 0, fi.Size())); err != nil {
			x.err = fmt.Errorf("hash %s: %w", x.name, err)
			return
		}
		x.sha256, x.size, x.modTime = hex.EncodeToString(h.Sum(nil)), fi.Size(), fi.ModTime()
	})
	return x.err
}

// hashes returns the SHA-256 of each program, in hexadecimal, by architecture.
func (p *Programs) hashes() (map[string]string, error) {
	out := map[string]string{}
	for arch, x := range p.byArch {
		if err := x.hash(); err != nil {
			return nil, err
		}
		out[arch] = x.sha256
	}
	return out, nil
}

// missingBinaryMessage returns the message for an architecture without a binary.
func (p *Programs) missingBinaryMessage(arch string) string {
	if p.dir == "" {
		return fmt.Sprintf("this node has no binary for %s: set --binaries to a directory with %s", arch, binaryName(arch))
	}
	return fmt.Sprintf("this node has no binary for %s: put %s into %s and restart the node", arch, binaryName(arch), p.dir)
}
