package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestRun_changedFiles: no output is given for a file that has changed under it.
func TestRun_changedFiles(t *testing.T) {
	t.Parallel()
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	for _, c := range []struct{ model, flags, script, out, said string }{
		{"one", "--lines --key k --with model", "cat model", "one", ""},
		{"two", "--lines --key k --with model", "cat model", "two", ""},
		{"", "model --with absent", "true", "", "--with absent: no such file"},
		{"old", "model", "cat $0; echo more >>$0", "", "the file has changed"},
		{"old", "model", "cat $0; echo new >new; mv new $0", "old", ""},
		{"old", "model", "cat $0; rm $0", "old", ""},
	} {
		if err := os.WriteFile(filepath.Join(r.dir, "model"), []byte(c.model), 0o600); err != nil {
			t.Fatal(err)
		}
		cmd, out, log := r.command(append(strings.Fields(c.flags), "--", "sh", "-c", c.script, "{}")...)
		cmd.Stdin = strings.NewReader("line\n")
		if err := cmd.Run(); (err == nil) != (c.said == "") || out.String() != c.out || !strings.Contains(log.String(), c.said) {
			t.Errorf("%+v: %v, %q\n%s", c, err, out, log)
		}
	}
}
