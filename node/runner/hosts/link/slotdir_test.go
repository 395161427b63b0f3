package link

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestSlotDir_replacesFileEditedWithSameSizeAndTime(t *testing.T) {
	d := slotDir{area: t.TempDir(), source: t.TempDir(), files: []entry{{name: "model"}}}
	if err := os.WriteFile(filepath.Join(d.source, "model"), []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := d.prepare(nil, "", nil); err != nil {
			t.Fatal(err)
		}
		job := exec.Command("sh", "-ec", "cat model; touch -r model time; printf new 1<>model; touch -r time model")
		job.Dir = d.workDir()
		if out, err := job.CombinedOutput(); err != nil || string(out) != "old" {
			t.Errorf("the job read %q (%v)", out, err)
		}
		d.reset()
	}
}
