package store_test

import (
	"bytes"
	"crypto/sha512"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store/internal/storetest"
)

func (k *taskStore) blobPath(blob []byte) string {
	sum := jobs.Value(sha512.Sum512(blob)).String()
	return filepath.Join(k.dir, "content", sum[:2], sum)
}

// flipBit damages the file of a blob as a disk would: its size and time stay.
func (k *taskStore) flipBit(blob []byte) {
	k.t.Helper()
	info, err := os.Stat(k.blobPath(blob))
	if err != nil {
		k.t.Fatal(err)
	}
	damaged := bytes.Clone(blob)
	damaged[0] ^= 1
	if err := os.WriteFile(k.blobPath(blob), damaged, 0o600); err != nil {
		k.t.Fatal(err)
	}
	if err := os.Chtimes(k.blobPath(blob), time.Time{}, info.ModTime()); err != nil {
		k.t.Fatal(err)
	}
}

// Guarantee: damaged-blobs.
func TestOutput_damagedOnALoneNodeGivesTheReason(t *testing.T) {
	k, output := newTaskStore(t), bytes.Repeat([]byte("out"), 5000)
	j := k.submit(1, nil)
	if _, err := k.complete(k.lease("w").Ticket, output); err != nil {
		t.Fatal(err)
	}
	k.flipBit(output)
	const reason = "was damaged on the disk of node a"
	for _, when := range []string{"at the first read", "later", "after a restart"} {
		if when == "after a restart" {
			if d := k.Blobs.Damage(); d.Blobs != 1 || d.LostJobs != 1 || !strings.Contains(d.LastLoss, j.ID.String()+": its output "+reason) {
				t.Errorf("Damage() = %+v", d)
			}
			mustClose(t, k)
			k.open()
		}
		if _, err := k.Blobs.Output(t.Context(), k.job(j.ID)); err == nil || !strings.Contains(err.Error(), reason) {
			t.Errorf("Output() %s: %v", when, err)
		}
	}
}

func TestCheckBlobs_findsMissingAndTruncatedFiles(t *testing.T) {
	for cause, damage := range map[string]func(string) error{
		"missing": os.Remove,
		"damaged": func(name string) error { return os.Truncate(name, 5000) },
	} {
		k, input := newTaskStore(t), bytes.Repeat([]byte("in"), 20_000)
		lost, intact := k.submit(1, input), k.submit(2, input[1:])
		if err := damage(k.blobPath(input)); err != nil {
			t.Fatal(err)
		}
		if err := k.Blobs.CheckBlobs(t.Context()); err != nil {
			t.Fatal(err)
		}
		if j := k.job(lost.ID); !strings.Contains(j.Err, "its input was "+cause) || k.job(intact.ID).Ended() || k.Blobs.Damage().LostJobs != 1 {
			t.Errorf("%s: error %q, %+v", cause, j.Err, k.Blobs.Damage())
		}
	}
}

func TestVerifyBlobs_continuesWhereItsLimitStoppedIt(t *testing.T) {
	const count, size = 5, 40_000
	k := newTaskStore(t)
	for i := range byte(count) {
		input := bytes.Repeat([]byte{i}, size)
		k.submit(1+i, input)
		k.flipBit(input)
	}
	next := jobs.Value{0x80}
	for want := int64(1); want <= count; want++ {
		var err error
		if next, err = k.Blobs.VerifyBlobs(t.Context(), next, size); err != nil || k.Blobs.Damage().Blobs != want {
			t.Fatalf("round %d: %+v, %v", want, k.Blobs.Damage(), err)
		}
	}
}

func TestUpload_replacesADamagedFile(t *testing.T) {
	k, input := newTaskStore(t), bytes.Repeat([]byte("in"), 20_000)
	first := k.submit(1, input)
	k.flipBit(input)
	k.submit(2, input)
	f, err := k.Blobs.Input(t.Context(), k.job(first.ID))
	if !bytes.Equal(storetest.ReadFile(t, f, err), input) {
		t.Error("the input is damaged")
	}
}
