package run

import (
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
)

// job is one of the run.
type job struct {
	Input
	words  []string
	key    string
	target string        // "" is Stdout
	first  chan struct{} // closed when all jobs before it have ended
	done   chan struct{}
	turn   <-chan struct{} // began of the job before it
	began  chan struct{}   // closed when its program has a place, or will not have one soon
	begun  bool            // it is closed

	submitted atomic.Pointer[jobs.ID] // for others to read before done is closed
	setback   atomic.Pointer[string]  // likewise: the last one

	setbacks int               // see mend
	retrying bool              // it has failed in an earlier process, and is not open again yet
	unsent   *command.Captured // an output that no node has taken yet

	// Set before done is closed.
	id     jobs.ID
	output *command.Output // if it waits here for its turn
	bytes  int64
	took   time.Duration
	before bool
	there  bool // target was written
	err    error
}

// prepare works out what one job is, before it is run. There is one with an error, too.
func (r *run) prepare(in Input) (j *job, wrong error) {
	j = &job{Input: in, first: make(chan struct{}), done: make(chan struct{}), began: make(chan struct{})}
	for _, word := range r.Command {
		j.words = append(j.words, in.Expand(word))
	}
	r.seen[in.Name]++
	parts := append([]string{r.name, in.Name, strconv.Itoa(r.seen[in.Name])}, j.words...)
	parts = append(parts, r.baggage.marks()...)
	if !in.Line {
		info, err := os.Stat(in.Name)
		if err != nil {
			return j, fmt.Errorf("read the input: %w", err)
		}
		if info.IsDir() {
			return j, fmt.Errorf("%s is a folder: give the files in it", in.Name)
		}
		if info.Mode().Type() == os.ModeNamedPipe { // it could be read once only, and may never have a writer
			return j, fmt.Errorf("%s is a pipe: write what comes from it into a file first", in.Name)
		}
		version, err := r.version(in.Name, info)
		if err != nil {
			return j, fmt.Errorf("read the input: %w", err)
		}
		parts = append(parts, strconv.FormatInt(info.Size(), 10), version)
	}
	j.key = "run-" + identity(parts...)
	if r.Out != "" {
		name, err := target(r.Out, &in)
		if err != nil {
			return j, err
		}
		full := r.resolve(name)
		if in.Line && !below(full, r.folder) {
			return j, fmt.Errorf("--out %s gives %q for the line %q: a link leads outside the current folder", r.Out, name, in.Name)
		}
		if r.sources[full] {
			return j, fmt.Errorf("--out %s gives %q for %q, and that is an input, too", r.Out, name, in.Name)
		}
		if other, taken := r.targets[full]; taken {
			return j, fmt.Errorf("--out %s gives %q for both %q and %q", r.Out, name, other, in.Name)
		}
		if !in.Line && sameFile(name, in.Name) {
			return j, fmt.Errorf("--out %s gives %q, which is the input itself", r.Out, name)
		}
		r.targets[full], j.target = in.Name, name
	}
	return j, nil
}

// begin lets the next job have a place: programs begin in the order of the inputs.
func (j *job) begin() {
	if !j.begun {
		j.begun = true
		close(j.began)
	}
}

// version tells an input from what it was at another time. With a key that is by its content:
// each machine may have a copy of its own, made at another time.
func (r *run) version(name string, info os.FileInfo) (string, error) {
	if checking := r.name == ""; r.Key == "" || checking || !info.Mode().IsRegular() {
		return strconv.FormatInt(info.ModTime().UnixNano(), 10), nil
	}
	f, err := os.Open(name)
	if err != nil {
		return "", err
	}
	defer f.Close()
	h := sha256.New()
	_, err = io.Copy(h, f)
	return string(h.Sum(nil)), err
}

func sameFile(a, b string) bool {
	x, err := os.Stat(a)
	if err != nil {
		return false
	}
	y, err := os.Stat(b)
	return err == nil && os.SameFile(x, y)
}
