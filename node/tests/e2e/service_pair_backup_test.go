//go:build linux

package e2e

import (
	"path/filepath"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// TestPair_backup is the drill of operations.md: a node is copied under load, goes
// on, loses its disk, and starts on the copy, which is behind by then. Nothing
// that was answered as both is missing anywhere, and the pair holds the same.
func TestPair_backup(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	rng := harness.Random(t)
	p := newPair(t, "--workers", "1", "--checkpoint-interval", "200ms")
	b := newPairLedger()
	la, lb := b.paced(p.a, rng, 3, true, 20*time.Millisecond), b.paced(p.b, rng, 3, true, 20*time.Millisecond)
	b.awaitAcks(t, 300)
	file := filepath.Join(t.TempDir(), "copy")
	begin := time.Now()
	harness.OutputIn(t, ".", `"$1" backup --data-dir "$2" --out - | cat >"$3"`, harness.Binary, p.a.Dir, file)
	stall, n := la.longest(begin, time.Now())
	t.Logf("backup in %v beside %d calls, the longest %v", time.Since(begin).Round(time.Millisecond), n, stall.Round(time.Millisecond))
	b.awaitAcks(t, 300)
	b.checkNoFaults(t)
	la.stop()
	p.a.Kill()
	p.a.wipe()
	lost := b.forgetLost(t, p.a) // answered as local there, and not yet fetched
	if c := harness.Command(t, "backup", "verify", file); c.Code != 0 {
		t.Fatalf("backup verify: exit code %d: %s", c.Code, c.Log.String())
	}
	harness.OutputIn(t, ".", `cat "$3" | "$1" restore - --data-dir "$2"`, harness.Binary, p.a.Dir, file)
	p.a.up()
	took := p.b.Both(harness.SyncTimeout)
	lb.stop()
	p.equal()
	b.checkKept(t, p.a)
	b.checkKept(t, p.b)
	b.checkNoFaults(t)
	t.Logf("both again %v after the start on the copy; %d local promises went with the disk; %v", took.Round(time.Millisecond), lost, b)
	p.audit(b)
}
