package cli

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"workmanager/node/agent"
)

const (
	// demoFiles are given to demoProgram, by demoWorkers.
	demoFiles   = 200
	demoProgram = "sleep 0.04; LC_ALL=C exec tr a-z A-Z"
	demoWorkers = 4
)

// demoFile returns the name and the text of a file. Some are too large to travel with their rows.
func demoFile(i int) (name string, text []byte) {
	return fmt.Sprintf("%03d.txt", i), bytes.Repeat(fmt.Appendf(nil, "this is file %d\n", i), 1+i%4*100)
}

// startFiles starts the workers and a run over the files, and waits until all are at work.
func (d *demo) startFiles(ctx context.Context) error {
	for i := range demoWorkers {
		name := fmt.Sprint("w", i+1)
		w := d.userProcess("worker "+name, d.nodes[i*2/demoWorkers], "worker", "--programs", "--name", name, "--cores", "1", "--log-format", "text")
		d.workers = append(d.workers, w)
		if err := w.start(); err != nil {
			return err
		}
	}
	args := []string{"--elsewhere", "--out", "out/{}"}
	for i := range demoFiles {
		name, text := demoFile(i)
		if err := os.WriteFile(filepath.Join(d.dir, name), text, 0o600); err != nil {
			return fmt.Errorf("make the files: %w", err)
		}
		args = append(args, name)
	}
	d.files = d.userProcess("run", d.nodes[0], "run", append(args, "--", "sh", "-c", demoProgram)...)
	d.say("%d workers start, and get %d files through node a:", demoWorkers, demoFiles)
	d.say("  workmanager run *.txt --elsewhere --out 'out/{}' -- sh -c '%s'", demoProgram)
	if err := d.files.start(); err != nil {
		return err
	}
	return until(ctx, func() (bool, error) {
		done, err := d.filesDone(ctx)
		return done >= demoFiles/10 || d.files.ended(), err
	})
}

// userProcess returns a command of a client, which is told of one node.
func (d *demo) userProcess(what string, n *demoNode, command string, args ...string) *demoProcess {
	p := d.process(what, slices.Concat([]string{command, "--node", "https://" + n.listen, "--ca", n.client.CAFile}, args)...)
	p.env = []string{"WORKMANAGER_TOKEN=" + d.token, "XDG_STATE_HOME=" + d.dir, "TMPDIR=" + d.dir}
	return p
}

// filesDone returns of how many files node b has the output.
func (d *demo) filesDone(ctx context.Context) (int64, error) {
	s, err := d.nodes[1].client.Status(ctx)
	if err != nil || len(s.Kinds) == 0 {
		return 0, err
	}
	return s.Kinds[0].Completed, nil
}

// checkFiles waits for the end of the run, and counts the outputs that are missing or wrong.
func (d *demo) checkFiles(ctx context.Context) (lost, wrong int, err error) {
	if !d.files.ended() {
		d.say("the run goes on; the files of the dead workers are free again %v after their last word", agent.LeaseDuration)
	}
	if err := until(ctx, func() (bool, error) { return d.files.ended(), nil }); err != nil {
		return 0, 0, err
	}
	if state := d.files.cmd.ProcessState; !state.Success() {
		return 0, 0, &failure{exit: exitFailed, code: "demo", err: fmt.Errorf("the run over the files has ended with %v", state)}
	}
	for i := range demoFiles {
		name, text := demoFile(i)
		if got, err := os.ReadFile(filepath.Join(d.dir, "out", name)); err != nil {
			lost++
		} else if string(got) != strings.ToUpper(string(text)) {
			wrong++
		}
	}
	d.say("the run has ended with exit code 0: %d of %d outputs are right", demoFiles-lost-wrong, demoFiles)
	return lost, wrong, nil
}
