package run

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"

	"github.com/dustin/go-humanize"

	"workmanager/jobs/disk"
	"workmanager/node/agent"
	"workmanager/node/link"
	"workmanager/node/run/output"
)

// hostSlot executes programs on a host.
type hostSlot struct {
	*setup
	transfers *transfers
	host      *link.Host
}

func (s *hostSlot) Execute(ctx context.Context, a Attempt) (*agent.Result, error) {
	req := link.Request{
		Job: a.Remote, Files: a.Files, CopyStdout: a.Stdout, CopyStderr: a.Stderr, IsStreamed: a.IsStreamed, Spill: a.Spill, MaxOutput: a.MaxOutput, TempDir: s.TempDir, Log: a.Log,
	}
	req.Path = a.Path
	req.Args = a.Args
	req.Env = a.Env
	req.Timeout = s.Timeout
	req.WaitChildren = s.WaitChildren
	req.KeepChildren = s.policy.KeepsChildren
	req.KeepFailedOutput = s.policy.PrintsFailedOutput
	req.Grace = s.policy.Grace
	switch {
	case a.StdinBlock != nil:
		req.Stdin = func(w io.Writer) error {
			_, err := a.StdinBlock.WriteTo(w)
			return err
		}
	case a.StdinFile != "" && s.host.IsShared:
		req.StdinFile = a.StdinFile
	case a.StdinFile != "":
		req.Stdin = link.FileReader(a.StdinFile)
	case a.StdinText != "":
		req.Stdin = func(w io.Writer) error {
			_, err := io.WriteString(w, a.StdinText)
			return err
		}
	}
	r := &receiver{setup: s.setup, transfers: s.transfers, inputs: a.Files, stdout: a.Target}
	defer r.discard()
	req.Save = r.save
	result, err := s.host.Execute(ctx, req)
	_, isFailure := errors.AsType[*agent.Failure](err)
	returnsAnyway := isFailure && req.ReturnsOnFailure
	if err == nil || returnsAnyway {
		if commitErr := r.commitInputs(); commitErr != nil {
			result.Close()
			return result, commitErr
		}
	}
	if err != nil || len(result.Changed) == 0 || !s.policy.TracksFiles {
		return result, err
	}
	if result.Output.Size() == 0 {
		result.Close()
		return result, agent.Final(fmt.Errorf("the program printed nothing and changed %s, which no --return matches; add --return PATTERN, or --shared-fs", ListText(result.Changed)))
	}
	return result, nil
}

// maxHeldInputs bounds the open files of a receiver.
const maxHeldInputs = 16

// receiver stores the files that one attempt returns.
type receiver struct {
	*setup
	transfers *transfers
	inputs    []link.File
	stdout    *output.Target // may be nil
	size      int64
	// held has the new versions of inputs. They replace the inputs last, so that an attempt that is
	// lost halfway is repeated on the original.
	held []*output.Target
}

func (r *receiver) save(name string, info fs.FileInfo, content io.Reader) error {
	existing, _ := os.Stat(name) // usually there is none
	if r.transfers.isProtected(name, existing) {
		return agent.Final(fmt.Errorf("refusing to replace %s, which is the program or a file that all jobs need; narrow --return", name))
	}
	isOut := r.stdout != nil && r.relative(r.stdout.Name) == name
	// A second Target for the same name would wait for the lock of the first.
	if isOut && r.stdout.IsOpen() {
		return agent.Final(fmt.Errorf("the program wrote %s itself and also printed. Remove --out, or let the program write only to stdout", name))
	}
	if slices.ContainsFunc(r.held, func(t *output.Target) bool { return t.Name == name }) {
		return fmt.Errorf("the host returned %s twice", name)
	}
	// LiftOutLimit exempts output files from MaxOutput.
	r.size += info.Size()
	isTooLarge := r.size > r.MaxOutput || r.size < 0
	if isTooLarge && !r.LiftOutLimit {
		return agent.Final(fmt.Errorf("return %s: %w", name, r.tooLarge()))
	}
	target := output.NewConfined(r.workDir, name)
	if isOut { // the directory of --out may be a link that leads elsewhere
		target = r.stdout.Clone()
	}
	defer func() {
		if !slices.Contains(r.held, target) {
			target.Discard()
		}
	}()
	f, err := target.Create()
	if err != nil {
		return agent.Final(err)
	}
	if space, err := disk.Stat(f.Name()); err == nil && info.Size() > space.Free {
		return agent.Final(fmt.Errorf("return %s: the file has %s, and the disk has %s free", name, humanize.IBytes(uint64(info.Size())), humanize.IBytes(uint64(space.Free))))
	}
	if _, err := io.Copy(f, content); err != nil {
		return fmt.Errorf("return %s: %w", name, err)
	}
	if created, err := f.Stat(); err == nil && existing == nil { // the umask has applied
		mode := created.Mode().Perm()
		_ = f.Chmod((mode | mode&0o444>>2) & (info.Mode().Perm() | 0o600)) // some file systems have no permissions
	}
	isInput := slices.ContainsFunc(r.inputs, func(in link.File) bool { return output.IsInside(in.Name, name) })
	if isInput && existing != nil && len(r.held) < maxHeldInputs {
		r.held = append(r.held, target)
		return nil
	}
	return target.Commit(true)
}

func (r *receiver) commitInputs() error {
	for _, target := range r.held {
		if err := target.Commit(true); err != nil {
			return err
		}
	}
	return nil
}

func (r *receiver) discard() {
	for _, target := range r.held {
		target.Discard()
	}
}
