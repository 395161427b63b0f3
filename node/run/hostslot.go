package run

import (
	"context"
	"io"
	"os"

	"workmanager/node/internal/exec"
	"workmanager/node/run/hosts/link"
)

// hostSlot executes programs on a host.
type hostSlot struct {
	cfg       *Config
	policy    *Policy
	dir       currentDir
	transfers *transfers
	host      *link.Host
}

func (s *hostSlot) Execute(ctx context.Context, a Attempt) (*exec.Result, error) {
	req := link.Request{
		Job: a.Remote, Files: a.Files, CopyStdout: a.Stdout, CopyStderr: a.Stderr, IsStreamed: a.IsStreamed, Spill: a.Spill, MaxOutput: a.MaxOutput, TempDir: s.cfg.TempDir, Log: a.Log,
	}
	req.Path = a.Path
	req.Args = a.Args
	req.Env = a.Env
	req.Timeout = s.cfg.Timeout
	req.WaitChildren = s.cfg.WaitChildren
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
	r, ok := req.Receiver.(*receiver)
	if !ok {
		r = &receiver{cfg: s.cfg, policy: s.policy, dir: s.dir}
	}
	r.transfers = s.transfers
	r.attempt = &a
	r.isSaved = map[string]bool{}
	req.Receiver = r
	before, _ := os.Stat(a.StdinFile) // usually there is none
	result, err := s.host.Execute(ctx, req)
	if after, _ := os.Stat(a.StdinFile); err == nil && wasModified(before, after) {
		result.Close()
		err = errStdinChanged
	}
	if finishErr := r.finish(result, err); finishErr != err {
		result.Close()
		return result, finishErr
	}
	return result, err
}
