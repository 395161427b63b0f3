//go:build linux

package e2e

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

func TestRun_detachedAtOneNodeIsCollectedAtTheOther(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	s := newSite(t)
	w := s.newWorkload(2, "")
	ids := func(nodes ...*pairNode) string {
		run := s.run(w, "--detach -- ./shout", nodes...)
		run.Wait(harness.DownTimeout)
		return run.Out.String()
	}
	if a, b, both := ids(s.a), ids(s.b), ids(s.b, s.a); a != b || a != both || strings.Count(a, "\n") != 2 {
		t.Errorf("the jobs are %q at a, %q at b and %q at both", a, b, both)
	}
}

// filesWith returns the files below dir that contain text.
func filesWith(t *testing.T, dir, text string) (found []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if data, _ := os.ReadFile(path); bytes.Contains(data, []byte(text)) { // a directory has no data
			found = append(found, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

func TestRun_onASharedNode(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n, keys, clients := harness.StartClosedNode(t, "alice")
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	const secret = "correct-horse-battery-staple"
	invoke := func(args ...string) (stdout, stderr string, err error) {
		cmd, out, log := r.command(slices.Concat([]string{"--node", "https://" + n.Addr, "--ca", filepath.Join(keys, "ca.crt"), "--token", clients["alice"].Token, "--retries", "0"}, args)...)
		cmd.Env = append(cmd.Env, "SECRET="+secret)
		err = cmd.Run()
		return out.String(), log.String(), err
	}

	t.Run("the values of --env are purged after the last output", func(t *testing.T) {
		r.write(t, "a", "b")
		args := []string{"a", "b", "--env", "SECRET", "--resume", "--", "sh", "-c", "test {} = a || test -e free && cat {}"}
		if _, log, err := invoke(args...); err == nil || len(filesWith(t, n.Dir, secret)) == 0 {
			t.Fatalf("the unfinished run has no secret at the node, so this test would find nothing: %v\n%s", err, log)
		}
		r.write(t, "free")
		if out, log, err := invoke(args...); err != nil || out != "a\nb\n" {
			t.Fatalf("%v, %q\n%s", err, out, log)
		}
		if found := append(filesWith(t, n.Dir, secret), filesWith(t, r.state, secret)...); len(found) > 0 {
			t.Errorf("the secret is in %q", found)
		}
	})

	t.Run("files above the node's limit", func(t *testing.T) {
		r.write(t, "big")
		if err := os.Truncate(filepath.Join(r.dir, "big"), 65<<20); err != nil {
			t.Fatal(err)
		}
		const excess = "has 65 MiB (68,157,440 bytes), more than the node's limit of 64 MiB (67,108,864 bytes); 'workmanager node --max-input-bytes'"
		for line, isOK := range map[string]bool{
			"big -- wc -c": true, "big -- wc -c {}": true, "a --with big -- cat": true, "big --out copy -- cat": true,
			"big --elsewhere -- wc -c": false, "a --elsewhere --with big -- cat": false, "a -- head -c 68157440 /dev/zero": false,
		} {
			if _, log, err := invoke(strings.Fields(line)...); (err == nil) != isOK || !strings.Contains(log, excess) {
				t.Errorf("%s: %v\n%s", line, err, log)
			}
		}
		if info, err := os.Stat(filepath.Join(r.dir, "copy")); err != nil || info.Size() != 65<<20 {
			t.Errorf("the copy is %v (%v)", info, err)
		}
	})
}
