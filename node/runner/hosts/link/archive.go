package link

import (
	"archive/tar"
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"workmanager/jobs/lib/disk"
	"workmanager/jobs/lib/durable"
	"workmanager/node/runner/fileglob"
)

// This file copies files as tar archives.

// File is a local file or directory, and its name on a host.
type File struct {
	Source, Name string
	// Except has the names below a directory that are not sent.
	Except map[string]bool
	// OnOmit, unless nil, is called for each directory entry that cannot be sent. reason has a form such as "is a socket".
	OnOmit func(source, reason string)
}

// isBytecode reports whether an element of a name is Python's cache, which local jobs rewrite and hosts rebuild.
func isBytecode(element string) bool { return element == "__pycache__" }

// identityRecord is the PAX record that lets a host detect that, on a shared file system, a destination is
// the very file that the sender (the near end) is reading.
const identityRecord = "WORKMANAGER.identity"

func fileIdentity(name string) string {
	s, err := disk.StampOfTarget(name)
	if err != nil {
		return ""
	}
	return fmt.Sprint(s.Inode, s.Size, s.Ctime)
}

// writeArchive writes files as a tar archive.
func writeArchive(w io.Writer, files []File) error {
	archive := tar.NewWriter(w)
	for _, f := range files {
		visit := func(source string, info fs.FileInfo) error {
			rel, err := filepath.Rel(f.Source, source)
			if err != nil {
				return err
			}

			name := filepath.Join(f.Name, rel)
			if info.IsDir() {
				return archive.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: name})
			}
			if f.Except[name] && rel != "." {
				return nil
			}
			return writeEntry(archive, source, name, false)
		}

		if err := (fileglob.Walker{Visit: visit, Skip: isBytecode, OnOmit: f.OnOmit}).Walk(f.Source); err != nil {
			return err
		}
	}
	return archive.Close()
}

// writeEntry adds a regular file to an archive. If remove is set, it unlinks the file after opening it and before
// sending its content. On a shared file system, a later removal could delete the copy that the near end has stored.
func writeEntry(archive *tar.Writer, source, name string, remove bool) error {
	f, err := os.Open(source)
	if err != nil {
		return err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return err
	}

	err = archive.WriteHeader(&tar.Header{
		Typeflag: tar.TypeReg, Name: name, Size: info.Size(), Mode: int64(info.Mode().Perm()), ModTime: info.ModTime(),
		Format: tar.FormatPAX, PAXRecords: map[string]string{identityRecord: fileIdentity(source)},
	})
	if err != nil {
		return err
	}

	if remove {
		_ = os.Remove(source) // a failed removal does not affect the job's result
	}
	return copyUnchanged(archive, f, info)
}

// copyUnchanged copies a file, and fails if it no longer matches info afterwards.
func copyUnchanged(w io.Writer, f *os.File, info fs.FileInfo) error {
	if _, err := io.CopyN(w, f, info.Size()); err != nil && err != io.EOF {
		return err
	}
	if after, err := f.Stat(); err != nil || after.Size() != info.Size() || !after.ModTime().Equal(info.ModTime()) {
		return fmt.Errorf("%s changed while it was sent", f.Name())
	}
	return nil
}

// FileReader returns a function that writes the content of a file, for Request.Stdin. It stops at the size that a regular
// file has when it is opened, so a growing file ends too. The caller must detect changes.
func FileReader(name string) func(io.Writer) error {
	return func(w io.Writer) error {
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		defer f.Close()

		info, err := f.Stat()
		if err != nil {
			return err
		}

		var content io.Reader = f
		if info.Mode().IsRegular() {
			content = io.LimitReader(f, info.Size())
		}
		_, err = io.Copy(w, content)
		return err
	}
}

// entry is a file or directory that the far end has received.
type entry struct {
	name  string
	isDir bool
	// isNearEndFile means that the file was not written, because it is the near end's own on a shared file system.
	isNearEndFile bool
}

// extract unpacks an archive from the near end in dir, and returns its entries. In a
// directory that is not private, names may be absolute, files are replaced atomically, and the near
// end's own files are left alone.
func extract(r io.Reader, dir string, isPrivate bool) (entries []entry, _ error) {
	for archive := tar.NewReader(r); ; {
		h, err := archive.Next()
		if err == io.EOF {
			return entries, nil
		} else if err != nil && err != tar.ErrInsecurePath {
			return entries, err
		}

		name := h.Name
		if isPrivate {
			if !IsInArea(name) {
				return entries, fmt.Errorf("%q is not a relative path inside the current directory", name)
			}
			name = storedName(name)
		}

		path := resolveIn(dir, name)
		switch {
		case h.Typeflag == tar.TypeDir:
			err = os.MkdirAll(path, 0o777)
		case isPrivate:
			err = createFile(path, archive, h.FileInfo())
		case fileIdentity(path) == h.PAXRecords[identityRecord]:
			entries = append(entries, entry{name: h.Name, isNearEndFile: true})
			continue
		default:
			err = replaceFile(path, archive, h.FileInfo())
		}
		if err != nil {
			return entries, err
		}

		entries = append(entries, entry{name: h.Name, isDir: h.Typeflag == tar.TypeDir})
	}
}

// storedName returns the path under which extract stores a name in a private directory. It rewrites "../", so that a
// name such as ../x stays inside that directory.
func storedName(name string) string {
	return strings.ReplaceAll(filepath.Clean(name), "../", "..up/")
}

func resolveIn(dir, name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(dir, name)
}

// createFile writes a new file with the permissions and the modification time of info.
func createFile(path string, content io.Reader, info fs.FileInfo) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
		return err
	}
	_ = os.Remove(path) // an archive may have a file twice, and the first may be read-only
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, info.Mode().Perm()|0o400)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	return cmp.Or(err, f.Close(), os.Chtimes(path, time.Time{}, info.ModTime()))
}

func replaceFile(path string, content io.Reader, info fs.FileInfo) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
		return err
	}
	temp, err := os.CreateTemp(filepath.Dir(path), ".workmanager-*.part")
	if err != nil {
		return err
	}
	return durable.Replace(path, temp, func(w io.Writer) error {
		_, err := io.Copy(w, content)
		return cmp.Or(err, temp.Chmod(info.Mode().Perm()), os.Chtimes(temp.Name(), time.Time{}, info.ModTime()))
	})
}

// removeFiles removes the regular files that extract has written to dir.
func removeFiles(dir string, entries []entry) {
	for _, e := range entries {
		if !e.isDir && !e.isNearEndFile {
			_ = os.Remove(resolveIn(dir, e.name)) // the program may have removed it
		}
	}
}
