package run

import (
	"bufio"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"workmanager/jobs/lib/durable"
	"workmanager/web/pages"
)

// reportFile is the destination of "run --report".
type reportFile struct {
	path   string
	before fs.FileInfo // the file at the start of the run; nil if it did not exist
}

// newReportFile checks that the file name can be written without harm. The argument "used" lists the other files of the
// run, and "with" lists the files and directories of --with.
func newReportFile(name string, used, with []string) (*reportFile, error) {
	if name == "" || name == "-" || strings.HasSuffix(name, "/") {
		return nil, errors.New("give the name of a file, such as report.html")
	}

	info, err := os.Stat(name)
	f := &reportFile{resolvePath(name), info}
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return nil, errors.Unwrap(err)
	case info.IsDir():
		return nil, fmt.Errorf("is a directory; give the name of a file, such as %s", filepath.Join(name, "report.html"))
	case !info.Mode().IsRegular():
		return nil, errors.New("not a regular file")
	case isOpenAs(info, os.Stdout) || isOpenAs(info, os.Stderr):
		return nil, errors.New("the file is also the stdout or stderr of the run; give another name")
	case info.Size() > 0 && !f.isPage(): // protects an input file, as in "--report *.txt"
		return nil, errors.New("the file exists and is not an HTML page; remove it, or give another name")
	default:
		if err := unix.Access(name, unix.W_OK); err != nil {
			return nil, err
		}
	}

	for _, other := range used {
		if filepath.Base(other) == filepath.Base(name) && resolvePath(other) == f.path {
			return nil, errors.New("the file is also an input or the job log of the run; give another name")
		}
	}
	for _, other := range with {
		if rel, err := filepath.Rel(resolvePath(other), f.path); err == nil && filepath.IsLocal(rel) {
			return nil, fmt.Errorf("the file is part of --with %s, so writing it would make all jobs run again; give another name", other)
		}
	}

	temp, err := f.createTemp()
	if err != nil {
		return nil, err
	}
	return f, errors.Join(temp.Close(), os.Remove(temp.Name()))
}

func isOpenAs(info fs.FileInfo, file *os.File) bool {
	open, err := file.Stat()
	return err == nil && os.SameFile(info, open)
}

// resolvePath returns the absolute path of name without symbolic links. The file need not exist.
func resolvePath(name string) string {
	path, _ := filepath.Abs(name) // without a current directory the run fails anyway
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	dir, _ := filepath.EvalSymlinks(filepath.Dir(path)) // "" if the directory is missing
	return filepath.Join(cmp.Or(dir, filepath.Dir(path)), filepath.Base(path))
}

// isPage reports whether the existing file has an HTML extension, or is an earlier report.
func (f *reportFile) isPage() bool {
	ext := strings.ToLower(filepath.Ext(f.path))
	return ext == ".html" || ext == ".htm" || f.isReport()
}

func (f *reportFile) isReport() bool {
	file, err := os.Open(f.path)
	if err != nil {
		return false
	}
	defer file.Close()
	head, _ := io.ReadAll(io.LimitReader(file, 512)) // an unreadable file is refused
	return strings.Contains(string(head), pages.ReportMarker)
}

func (f *reportFile) createTemp() (*os.File, error) {
	dir := filepath.Dir(f.path)
	temp, err := os.OpenFile(filepath.Join(dir, ".report-"+rand.Text()[:8]), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if err != nil {
		return nil, fmt.Errorf("cannot create a file in %s: %w", dir, errors.Unwrap(err))
	}
	return temp, nil
}

// write replaces the file atomically, and keeps its permissions.
func (f *reportFile) write(content func(io.Writer) error) error {
	info, _ := os.Stat(f.path) // nil if there is no file
	if info != nil && (f.before == nil || !os.SameFile(info, f.before) || !info.ModTime().Equal(f.before.ModTime())) && !f.isReport() {
		return fmt.Errorf("%s was written during the run, perhaps by a job or by --out, and is kept; give --report another name", f.path)
	}
	temp, err := f.createTemp()
	if err != nil {
		return err
	}
	if info != nil {
		_ = temp.Chmod(info.Mode().Perm()) // some file systems have no permissions
	}
	return durable.Replace(f.path, temp, func(w io.Writer) error {
		buffered := bufio.NewWriter(w)
		return cmp.Or(content(buffered), buffered.Flush())
	})
}
