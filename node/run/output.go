package run

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"workmanager/jobs/command"
)

// printedFromMemory is up to how large an output is fetched into memory, and not into a file.
const printedFromMemory = 8 << 20

// keep holds on to an output until its turn, if there is room. Else it is fetched from the
// node again.
func (r *run) keep(j *job, out *command.Output) error {
	if j.target != "" {
		defer out.Close()
		err := r.write(j, out)
		j.there = err == nil
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch small := out.Bytes != nil; {
	case small && r.kept+int64(cap(out.Bytes)) <= keptAll:
		r.kept += int64(cap(out.Bytes))
	case !small && r.files < min(keptFiles, r.pace.ahead):
		r.files++
	default:
		return out.Close()
	}
	j.output = out
	return nil
}

// forget gives up what a job holds.
func (r *run) forget(j *job) {
	if j.output == nil {
		return
	}
	_ = j.output.Close() // it was only read
	r.mu.Lock()
	defer r.mu.Unlock()
	if j.output.Bytes != nil {
		r.kept -= int64(cap(j.output.Bytes))
	} else {
		r.files--
	}
	j.output = nil
}

// end writes the output of a job to its file, if it has one that was not written, and
// counts the job.
func (r *run) end(j *job, err error) {
	if err == nil {
		err = r.fetch(j)
	}
	j.err = r.mend(j, err, r.fetch)
	if !r.Detach { // else the IDs are told in the order of the inputs
		r.count(j)
	}
}

// fetch writes an output that is at the node to its file, if it has one.
func (r *run) fetch(j *job) error {
	if j.target == "" || j.there || r.Detach {
		return nil
	}
	read, write := io.Pipe()
	defer read.Close() // ends the download if the file cannot be written
	id := j.id
	go func() { _ = write.CloseWithError(r.Client.Output(r.ctx, id, write)) }() // never fails
	return r.write(j, read)
}

// count counts a job that has ended.
func (r *run) count(j *job) {
	err := j.err
	if err != nil && r.ctx.Err() != nil {
		return // it has not ended: the next process goes on with it
	}
	r.telling.Lock()
	defer r.telling.Unlock()
	switch {
	case err != nil:
		r.sum.Failed++
	default:
		r.sum.Done++
		r.sum.Bytes += j.bytes
		if j.before {
			r.sum.Before++
		}
		if j.bytes > sentTogether {
			r.drop = append(r.drop, j.id)
		}
	}
	if r.Ended != nil {
		r.Ended(Result{Input: j.Input, ID: j.id, Target: j.target, Bytes: j.bytes, Took: j.took, Before: j.before, Err: err})
	}
}

// deliver prints the output of a job, when those before it were printed.
func (r *run) deliver(j *job) {
	defer r.forget(j)
	if r.Detach {
		r.count(j)
		return
	}
	if r.ctx.Err() != nil || j.err != nil || j.target != "" {
		return // if it is done, the next process prints it
	}
	if err := r.mend(j, r.print(j), r.print); err != nil { // nobody reads any more, or the disk is full: no other output could be printed either
		r.stop(fmt.Errorf("write the output: %w", err))
	}
}

// print writes an output to Stdout. After a setback nothing of it was written.
func (r *run) print(j *job) error {
	switch {
	case j.output != nil:
		_, err := io.Copy(r.Stdout, j.output)
		return err
	case j.bytes == 0:
		return nil
	case j.bytes <= printedFromMemory:
		var whole bytes.Buffer
		if err := r.Client.Output(r.ctx, j.id, &whole); err != nil {
			return err
		}
		_, err := whole.WriteTo(r.Stdout)
		return err
	}
	whole, err := os.CreateTemp(r.State, "output-*")
	if err != nil {
		return err
	}
	defer whole.Close()
	if err := os.Remove(whole.Name()); err != nil {
		return err
	}
	if err := r.Client.Output(r.ctx, j.id, whole); err != nil {
		return err
	}
	if _, err = whole.Seek(0, io.SeekStart); err == nil {
		_, err = io.Copy(r.Stdout, whole)
	}
	return err
}

// settle ends a run whose outputs were all written: they are made durable, the run is
// forgotten, and only then need the node not keep those that are large.
func (r *run) settle() error {
	if r.sum.Failed > 0 || r.Detach {
		return nil
	}
	for _, dir := range r.folders() {
		if err := syncFiles(dir); err != nil {
			return fmt.Errorf("write the outputs to the disk: %w", err)
		}
	}
	if r.state == nil {
		return nil
	}
	if err := r.state.finish(); err != nil {
		return fmt.Errorf("forget the run, whose outputs were all written: %w", err)
	}
	_ = r.Client.DropOutputs(r.ctx, r.drop) // else they expire
	return nil
}

// folders returns where outputs were written.
func (r *run) folders() []string {
	var dirs []string
	for name := range r.targets {
		dirs = append(dirs, filepath.Dir(name))
	}
	slices.Sort(dirs)
	return slices.Compact(dirs)
}
