//go:build linux

package e2e

import (
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

func TestBlobs_skippedInARestoreAreFetchedFromThePeer(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := newPair(t, "--workers", "0")
	outputs := map[string]string{}
	for _, output := range []string{"a small output", fileSized("large")} {
		id := p.a.SubmitBoth("input")
		lease, _ := p.a.Take("x", "lease=1h")
		p.a.Must(http.StatusOK, "PUT", lease, strings.NewReader(output))
		outputs[id] = output
	}
	const input = "a small input"
	p.a.SubmitBoth(input)
	p.awaitRedundant()
	file := filepath.Join(t.TempDir(), "copy")
	if c := harness.Command(t, "backup", "--data-dir", p.a.Dir, "--out", file); c.Code != 0 {
		t.Fatalf("backup: %s", c.Log.String())
	}
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for _, blob := range []string{input, "a small output", fileSized("large")} {
		b[bytes.Index(b, []byte(blob))] ^= 1
	}
	harness.WriteText(t, file, string(b))
	p.a.Kill()
	p.a.wipe()

	if c := harness.Command(t, "restore", file, "--data-dir", p.a.Dir); c.Code != 1 || !strings.Contains(c.Log.String(), "--skip-damaged") {
		t.Fatalf("restore: exit code %d: %s", c.Code, c.Log.String())
	}
	c := harness.Command(t, "restore", file, "--data-dir", p.a.Dir, "--skip-damaged", "-o", "json")
	var report struct{ Lost []struct{ ID, Part string } }
	if err := json.Unmarshal([]byte(c.Out.String()), &report); err != nil || c.Code != 3 || len(report.Lost) != 3 {
		t.Fatalf("restore --skip-damaged: exit code %d: %s%s", c.Code, c.Out.String(), c.Log.String())
	}
	for _, l := range report.Lost {
		if (l.Part == "output") != (outputs[l.ID] != "") {
			t.Errorf("job %s is listed without its %s", l.ID, l.Part)
		}
	}

	p.a.up()
	p.awaitRedundant()
	p.b.Kill()
	for id, output := range outputs {
		p.a.AwaitOutput(id, output)
	}
	if _, r := p.a.Take("x", "lease=1h"); string(r.Body) != input {
		t.Errorf("the restored input: %v", r)
	}
}
