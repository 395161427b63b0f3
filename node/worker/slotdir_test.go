package worker

import (
	"context"
	"crypto/sha512"
	"io"
	"io/fs"
	"os"
	osexec "os/exec"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashworker"
	"workmanager/jobs/lib/disk"
	"workmanager/node/internal/exec"
	"workmanager/web/client"
)

// prepareSlot gives a slot the named files, each of which contains its own name.
func prepareSlot(t *testing.T, d *slotDir, workDir string, cache *fileCache, names ...string) {
	t.Helper()
	var files []client.TaskFile
	for _, name := range names {
		files = append(files, client.TaskFile{Path: name, Sum: sha512.Sum512([]byte(name)), Size: int64(len(name))})
	}
	read := func(_ context.Context, f client.TaskFile, w io.Writer) error {
		_, err := io.WriteString(w, f.Path)
		return err
	}
	if err := d.prepare(t.Context(), workDir, cache, files, read); err != nil {
		t.Fatal(err)
	}
}

func describeTree(t *testing.T, root string) string {
	t.Helper()
	var text strings.Builder
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := os.Lstat(filepath.Join(root, name))
		if err == nil {
			contents, _ := os.ReadFile(filepath.Join(root, name)) // empty for a directory
			text.WriteString(name + " " + info.Mode().String() + " " + string(contents) + "\n")
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return text.String()
}

func TestSlotDir_nextJobSeesNothingOfTheLast(t *testing.T) {
	workDir, outside := t.TempDir(), t.TempDir()
	cache := &fileCache{dir: t.TempDir(), max: 1 << 20, files: map[jobs.Value]*cachedFile{}}
	var fresh slotDir
	prepareSlot(t, &fresh, workDir, cache, "big", "d/e/f")
	want := describeTree(t, fresh.Path())
	for _, test := range []struct {
		script string
		isKept bool // the copy of big
	}{
		{"cat big d/e/f", true},
		{"mkdir -p new/dir d/x; touch new/dir/a d/e/g .hidden; ln -s big link; mkfifo pipe", true},
		{"rm -r d; echo >d", true},
		{"chmod 755 d", true},
		{"mv d " + outside + "; ln -s " + outside + "/d d", true},
		{"touch -r big time; printf BIG 1<>big; touch -r time big", false},
		{"echo >>big", false},
		{"chmod +x big", false},
		{"rm big; mkdir big", false},
		{"chmod 755 .", false},
		{`rm -r "$PWD"`, false},
	} {
		var d slotDir
		prepareSlot(t, &d, workDir, cache, "big", "d/e/f", "in/put")
		first := d.Stamp("big")
		job := osexec.Command("sh", "-ec", test.script)
		job.Dir = d.Path()
		if !strings.HasPrefix(job.Dir, workDir+"/") { // the scripts remove files
			t.Fatalf("got the directory %q, want one in %s", job.Dir, workDir)
		}
		if out, err := job.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", test.script, err, out)
		}
		d.clean()
		prepareSlot(t, &d, workDir, cache, "big", "d/e/f")
		if got, isKept := describeTree(t, d.Path()), d.Stamp("big") == first; got != want || isKept != test.isKept {
			t.Errorf("after %s, big is kept: %v, and the directory has\n%swant\n%s", test.script, isKept, got, want)
		}
		if prepareSlot(t, &d, workDir, cache); strings.Count(describeTree(t, d.Path()), "\n") != 1 {
			t.Errorf("after %s, a job without files sees\n%s", test.script, describeTree(t, d.Path()))
		}
	}
	if _, err := os.Stat(filepath.Join(outside, "d/e/f")); err != nil {
		t.Errorf("a link was followed: %v", err)
	}
}

func TestWork_slotKeepsAnUnchangedFile(t *testing.T) {
	c := startNode(t)
	startWorker(t, func(ctx context.Context, cfg hashworker.Config) error {
		cfg.Cores = 1
		return Work(ctx, cfg, c, []Kind{{}}, Options{})
	})
	task := shell(`echo "$PWD"; ls; touch left`)
	task.Files = []client.TaskFile{attach(t, c, "model", "weights")}
	first, _, _ := runTask(t, c, task)
	name := filepath.Join(strings.Split(first, "\n")[0], "model")
	was := disk.StampOf(name)
	for range 2 {
		out, stored, _ := runTask(t, c, task)
		if _, lost := exec.CutLostFiles([]byte(stored)); out != first || len(lost) != 1 || !was.Exists() || disk.StampOf(name) != was {
			t.Errorf("got %q after %q, lost files %q, and the stamp %v after %v", out, first, lost, disk.StampOf(name), was)
		}
	}
}
