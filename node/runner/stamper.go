package runner

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"workmanager/node/runner/journal"
	"workmanager/node/runner/output"
)

// stamper reads the state of the inputs of jobs. It is safe for concurrent use.
type stamper struct {
	dir         Dir
	front       frontend
	stateDir    string
	hasKey      bool // files are compared by their content
	tracksFiles bool // see Policy
	sums        sumCache
}

// statInput returns the state of the file that a job's input names. It ignores the files that the run
// itself changes: the job's target, and directories that contain the working or state directory.
func (s *stamper) statInput(j *JobSpec) journal.Stamp {
	if j.Target != nil && j.Target.Name == j.Name {
		return journal.Stamp{}
	}
	stamp := journal.Stat(j.Name)
	if !stamp.IsDir {
		return stamp
	}
	return s.statDirectory(j.Name)
}

// statDirectory returns the stamp of a directory's tree. The size is -1 if changes in the directory are ignored: the run
// tracks no files, or the directory contains the working or state directory.
func (s *stamper) statDirectory(name string) journal.Stamp {
	dir, err := filepath.Abs(name)
	if err != nil || !s.tracksFiles || output.IsInside(dir, s.dir.Path) || output.IsInside(dir, s.stateDir) {
		return journal.Stamp{Size: -1, IsDir: true}
	}
	return journal.StatTree(name)
}

// stampInput is statInput, with the hash of the content under --key. known is an earlier stamp, whose hash
// is used if the file is unchanged.
func (s *stamper) stampInput(j *JobSpec, known journal.Stamp) (journal.Stamp, error) {
	now := s.statInput(j)
	hasContent := now.Exists() && now.Size >= 0
	if !s.hasKey || !hasContent {
		return now, nil
	}
	// The stamp of a large directory covers only part of it, so a directory given as an input file is always hashed again.
	// The stamp suffices for an input line, which may match a directory name only by coincidence.
	isCovered := !now.IsDir || !j.Input.IsFile
	if known.Sum != "" && known.HasSameMetadata(now) && isCovered {
		return known, nil
	}
	var err error
	now.Sum, err = journal.Sum(j.Name)
	switch {
	case err == nil:
		return now, nil
	case j.Input.IsFile:
		return now, fmt.Errorf("read the input: %w", err)
	}
	return journal.Stamp{}, nil // an input line may match an unreadable file by coincidence
}

// statFiles returns the further inputs of a job that exist. input is the state of the input itself.
func (s *stamper) statFiles(j *JobSpec, input journal.Stamp) (files []journal.File) {
	files = s.statLinks(j, j.Name, input)
	for _, f := range s.front.namedFiles(j) {
		if f.IsSeparator {
			files = append(files, journal.File{Name: f.Name, Role: journal.Expansions})
			continue
		}
		if f.TouchesResult {
			continue
		}
		stamp := journal.Stat(f.Name)
		if stamp.IsDir && f.MayBeDir {
			stamp = s.statDirectory(f.Name)
		}
		isIgnoredDir := stamp.IsDir && !f.MayBeDir
		if !stamp.Exists() || stamp.Size < 0 || isIgnoredDir {
			continue
		}
		file := journal.File{Name: f.Name, Stamp: stamp}
		if f.IsRedirection {
			file.Role = journal.Written
		}
		files = append(files, file)
		files = append(files, s.statLinks(j, f.Name, stamp)...)
	}
	return files
}

// statLinks returns the stamps of the files that the symbolic links below a directory point to. The directory's own stamp
// covers only the links themselves.
func (s *stamper) statLinks(j *JobSpec, dir string, stamp journal.Stamp) (links []journal.File) {
	if !stamp.IsDir || stamp.Size < 0 {
		return nil
	}
	seen := 0
	_ = filepath.WalkDir(dir+"/", func(name string, d os.DirEntry, err error) error { // ignore errors: the program cannot read those files either
		seen++
		if seen > journal.MaxTreeEntries {
			return filepath.SkipAll
		}
		if err != nil || d.Type() != os.ModeSymlink || s.dir.TouchesResult(j, name) {
			return nil
		}
		target := journal.Stat(name)
		if target.IsDir {
			target = s.statDirectory(name)
		}
		if target.Exists() && target.Size >= 0 {
			links = append(links, journal.File{Name: name, Stamp: target})
		}
		return nil
	})
	return links
}

// stampFiles is like statFiles, but unchanged files keep their role and hash from known. Under --key, the remaining inputs
// are hashed.
func (s *stamper) stampFiles(j *JobSpec, input journal.Stamp, known []journal.File) []journal.File {
	files := s.statFiles(j, input)
	for i, f := range files {
		was := journal.FindFile(known, f.Name)
		switch {
		case was != nil && was.Stamp.HasSameMetadata(f.Stamp):
			files[i] = *was
		case s.hasKey && f.Role == journal.Read:
			files[i].Stamp.Sum = s.sums.get(f)
		}
	}
	return files
}

// sumCache hashes each version of a file once, since many jobs may name the same file.
type sumCache struct{ sums sync.Map }

// get returns the hash of a file, or "" if the file is unreadable.
func (c *sumCache) get(f journal.File) string {
	sum, _ := c.sums.LoadOrStore(f, sync.OnceValue(func() string {
		sum, err := journal.Sum(f.Name)
		if err != nil {
			return ""
		}
		return sum
	}))
	return sum.(func() string)()
}
