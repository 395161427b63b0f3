package node

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestCheckoutVersion(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("needs git, which is not installed")
	}
	dir := t.TempDir()
	const commit = "git -c user.name=a -c user.email=a@example.invalid commit -q --allow-empty -m a"
	for _, step := range []struct{ script, folder, want string }{
		{"git init -q; touch a; git add a; " + commit, ".", "v0.0.0-20260102020405-HASH"},
		{"git tag other; git tag v1.2.3-rc.1; " + commit, ".", "v1.2.3-rc.1.0.20260102020405-HASH"},
		{"git tag v1.2.3", ".", "v1.2.3"},
		{commit + "; echo b >a", ".", "v1.2.4-0.20260102020405-HASH+dirty"},
		{"git worktree add -q tree v1.2.3", "tree", "v1.2.3"},
		{"mkdir unpacked", "unpacked", "devel"},
		{"touch -t 203701010000 a", ".", "devel"}, // changed after the build
	} {
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", step.script+"; git rev-parse HEAD")
		cmd.Dir, cmd.Env = dir, []string{"PATH=" + os.Getenv("PATH"), "GIT_COMMITTER_DATE=2026-01-02T03:04:05+01:00"}
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", step.script, err, out)
		}
		want := strings.Replace(step.want, "HASH", string(out[:12]), 1)
		if got := checkoutVersion(filepath.Join(dir, step.folder), time.Now()); got != want {
			t.Errorf("after %s: version %q, want %q", step.script, got, want)
		}
	}
}
