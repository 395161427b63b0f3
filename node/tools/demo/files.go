package demo

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"workmanager/node/worker"
)

// This file is the demo's load of program jobs: a "workmanager run" whose files are processed by workers.

const (
	// numWorkers workers run script on each of numFiles files.
	numFiles   = 200
	script     = "sleep 0.04; LC_ALL=C exec tr a-z A-Z"
	numWorkers = 4
)

// inputFile returns the name and content of file i. Some files are large enough that a node stores them
// as blob files, not inline in its database.
func inputFile(i int) (name string, text []byte) {
	return fmt.Sprintf("%03d.txt", i), bytes.Repeat(fmt.Appendf(nil, "this is file %d\n", i), 1+i%4*100)
}

// startFiles starts the workers and a run over the files, and waits until a tenth is done.
func (d *demo) startFiles(ctx context.Context) error {
	for i := range numWorkers {
		name := fmt.Sprint("w", i+1)
		w := d.userProcess("worker "+name, d.nodes[i*2/numWorkers], "worker", "--programs", "--name", name, "--cores", "1", "--log-format", "text")
		d.workers = append(d.workers, w)
		if err := w.start(); err != nil {
			return err
		}
	}
	args := []string{"--elsewhere", "--out", "out/{}"}
	for i := range numFiles {
		name, text := inputFile(i)
		if err := os.WriteFile(filepath.Join(d.dir, name), text, 0o600); err != nil {
			return fmt.Errorf("create the input files: %w", err)
		}
		args = append(args, name)
	}
	d.files = d.userProcess("run", d.nodes[0], "run", append(args, "--", "sh", "-c", script)...)
	d.logf("started %d workers; submitting %d files to node a:", numWorkers, numFiles)
	d.logf("  workmanager run *.txt --elsewhere --out 'out/{}' -- sh -c '%s'", script)
	if err := d.files.start(); err != nil {
		return err
	}
	return pollUntil(ctx, func() (bool, error) {
		done, err := d.filesDone(ctx)
		return done >= numFiles/10 || d.files.hasExited(), err
	})
}

// userProcess returns a process that has a client token, and is given the address of n but not that of its peer.
func (d *demo) userProcess(title string, n *node, command string, args ...string) *process {
	p := d.newProcess(title, slices.Concat([]string{command, "--node", "https://" + n.listen, "--ca", n.client.CAFile}, args)...)
	p.env = []string{"WORKMANAGER_TOKEN=" + d.token, "XDG_STATE_HOME=" + d.dir, "TMPDIR=" + d.dir}
	return p
}

func (d *demo) filesDone(ctx context.Context) (int64, error) {
	s, err := d.nodes[1].client.Status(ctx)
	if err != nil || len(s.Kinds) == 0 {
		return 0, err
	}
	return s.Kinds[0].Completed, nil
}

// checkFiles waits for the end of the run, and counts the missing and the wrong outputs.
func (d *demo) checkFiles(ctx context.Context) (lost, wrong int, err error) {
	if !d.files.hasExited() {
		d.logf("waiting for the run; the leases of the dead workers expire after %v", worker.LeaseDuration)
	}
	if err := pollUntil(ctx, func() (bool, error) { return d.files.hasExited(), nil }); err != nil {
		return 0, 0, err
	}
	if state := d.files.cmd.ProcessState; !state.Success() {
		return 0, 0, fmt.Errorf("%w: 'workmanager run' ended with %v", ErrFailed, state)
	}
	for i := range numFiles {
		name, text := inputFile(i)
		if got, err := os.ReadFile(filepath.Join(d.dir, "out", name)); err != nil {
			lost++
		} else if string(got) != strings.ToUpper(string(text)) {
			wrong++
		}
	}
	d.logf("the run exited with 0: %d of %d outputs are correct", numFiles-lost-wrong, numFiles)
	return lost, wrong, nil
}
