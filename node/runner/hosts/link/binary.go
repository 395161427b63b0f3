package link

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
)

// ownPlatform is the platform of this binary, as in the name workmanager-OS-ARCH.
const ownPlatform = runtime.GOOS + "-" + runtime.GOARCH

// unames has the outputs of "uname -sm" for each platform.
var unames = map[string][]string{
	"linux-amd64": {"Linux x86_64"}, "linux-arm64": {"Linux aarch64", "Linux arm64"}, "linux-riscv64": {"Linux riscv64"}, "linux-ppc64le": {"Linux ppc64le"},
	"darwin-amd64": {"Darwin x86_64"}, "darwin-arm64": {"Darwin arm64"},
}

// executable is a binary that can be sent to hosts.
type executable struct {
	path string
	hash func() (string, error)
	// compressed is computed only if a host lacks the binary.
	compressed func() ([]byte, error)
}

var executables sync.Map // maps a path to its *executable

func executableAt(path string) *executable {
	e, _ := executables.LoadOrStore(path, &executable{
		path: path,
		hash: sync.OnceValues(func() (string, error) { return hashFile(path) }),
		compressed: sync.OnceValues(func() ([]byte, error) {
			var b bytes.Buffer
			z, _ := gzip.NewWriterLevel(&b, gzip.BestSpeed) // the level is valid
			if err := copyFrom(z, path); err != nil {
				return nil, err
			}
			err := z.Close()
			return b.Bytes(), err
		}),
	})
	return e.(*executable)
}

func hashFile(path string) (string, error) {
	h := sha256.New()
	err := copyFrom(h, path)
	return hex.EncodeToString(h.Sum(nil)[:16]), err
}

func copyFrom(w io.Writer, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.Copy(w, f)
	return err
}

// send writes the size of the binary in a line, and then the binary.
func (e *executable) send(w io.Writer, isCompressed bool) error {
	if isCompressed {
		b, err := e.compressed()
		if err != nil {
			return err
		}
		fmt.Fprintln(w, len(b)) // the next write reports an error
		_, err = w.Write(b)
		return err
	}
	info, err := os.Stat(e.path)
	if err != nil {
		return err
	}
	fmt.Fprintln(w, info.Size()) // the next write reports an error
	return copyFrom(w, e.path)
}

// siblingPath returns the path of the binary for a platform, beside the running binary.
func siblingPath(platform string) string {
	self, _ := os.Executable() // after an error, the result names no existing file
	if resolved, err := filepath.EvalSymlinks(self); err == nil {
		self = resolved
	}
	return filepath.Join(filepath.Dir(self), "workmanager-"+platform)
}

// buildHint tells the user how to make the binary for a platform.
func buildHint(platform string) string {
	goos, goarch, _ := strings.Cut(platform, "-")
	return fmt.Sprintf("build it in the source directory: CGO_ENABLED=0 GOOS=%s GOARCH=%s go build -o %s .", goos, goarch, siblingPath(platform))
}
