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
)

func TestBlobs_skippedInARestoreAreFetchedFromThePeer(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := newPair(t, "--workers", "0")
	outputs := map[string]string{}
	for _, output := range []string{"a small output", fileSized("large")} {
		id := p.a.submitBoth("input")
		lease, _ := p.a.take("x", "lease=1h")
		p.a.must(http.StatusOK, "PUT", lease, strings.NewReader(output))
		outputs[id] = output
	}
	const input = "a small input"
	p.a.submitBoth(input)
	p.awaitRedundant()
	file := filepath.Join(t.TempDir(), "copy")
	if c := command(t, "backup", "--data-dir", p.a.dir, "--out", file); c.code != 0 {
		t.Fatalf("backup: %s", c.log.String())
	}
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for _, blob := range []string{input, "a small output", fileSized("large")} {
		b[bytes.Index(b, []byte(blob))] ^= 1
	}
	writeText(t, file, string(b))
	p.a.kill()
	p.a.wipe()

	if c := command(t, "restore", file, "--data-dir", p.a.dir); c.code != 1 || !strings.Contains(c.log.String(), "--skip-damaged") {
		t.Fatalf("restore: exit code %d: %s", c.code, c.log.String())
	}
	c := command(t, "restore", file, "--data-dir", p.a.dir, "--skip-damaged", "-o", "json")
	var report struct{ Lost []struct{ ID, Part string } }
	if err := json.Unmarshal([]byte(c.out.String()), &report); err != nil || c.code != 3 || len(report.Lost) != 3 {
		t.Fatalf("restore --skip-damaged: exit code %d: %s%s", c.code, c.out.String(), c.log.String())
	}
	for _, l := range report.Lost {
		if (l.Part == "output") != (outputs[l.ID] != "") {
			t.Errorf("job %s is listed without its %s", l.ID, l.Part)
		}
	}

	p.a.up()
	p.awaitRedundant()
	p.b.kill()
	for id, output := range outputs {
		p.a.awaitOutput(id, output)
	}
	if _, r := p.a.take("x", "lease=1h"); string(r.body) != input {
		t.Errorf("the restored input: %v", r)
	}
}
