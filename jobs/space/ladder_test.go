package space_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/space"
)

// node is the measurements and flags of a node.
type node struct {
	space.Files
	maxStoreBytes, reusable, walGrowth int64
	clientBytes, fileCount             int64
}

// randomNode returns a node of any size, whose measurements are consistent and often extreme.
func randomNode(random *rand.Rand) (n node) {
	upTo := func(limit int64) int64 { return random.Int64N(limit+1) >> (random.IntN(3) * random.IntN(8)) }
	total, inodes := 1<<16+upTo(1<<(16+random.IntN(28))), upTo(1<<26)
	n.Disk = space.Disk{Total: total, Free: upTo(total), Inodes: uint64(inodes), FreeInodes: uint64(upTo(inodes))}
	n.MaxBytes, n.maxStoreBytes = upTo(2*total)*random.Int64N(2), upTo(2*total)*random.Int64N(2)

	n.Bytes = upTo(total - n.Disk.Free)
	n.DatabaseBytes = upTo(total - n.Disk.Free - n.Bytes)
	n.WALBytes = upTo(total - n.Disk.Free - n.Bytes - n.DatabaseBytes)
	n.reusable, n.walGrowth = upTo(n.DatabaseBytes), upTo(4<<20)
	n.clientBytes, n.fileCount = upTo(n.Bytes+n.DatabaseBytes), upTo(inodes-int64(n.Disk.FreeInodes))
	return n
}

// ladders returns the Ladder of each resource, by its name in the manual.
func (n node) ladders() map[string]space.Ladder {
	return map[string]space.Ladder{
		"files":      n.Ladder(),
		"a client":   n.Client(n.clientBytes),
		"database":   n.Disk.DatabaseLadder(n.DatabaseBytes-n.reusable, n.maxStoreBytes, n.WALBytes),
		"free space": n.Disk.Ladder(n.reusable, n.walGrowth),
		"inodes":     n.Disk.InodeLadder(n.fileCount),
	}
}

func steps(l space.Ladder) []int64 { return append([]int64{l.DeleteEarly, l.Warn}, l.Stop[:]...) }

func checkOrder(t *testing.T, seed uint64) {
	n := randomNode(rand.New(rand.NewPCG(seed, 0)))
	for name, l := range n.ladders() {
		// Nothing is deleted early because other programs use up the disk; see the package comment.
		lacksInodes := name == "inodes" && uint64(n.fileCount)+n.Disk.FreeInodes < n.Disk.Inodes/2
		if name == "free space" || lacksInodes {
			l.DeleteEarly = l.Warn
		}
		if !slices.IsSorted(steps(l)) {
			t.Fatalf("seed %d: %s: got the steps %v, want them in order, for %+v", seed, name, steps(l), n)
		}
	}
}

// Guarantee: overload.
func TestLadder_stepsAreInOrder(t *testing.T) {
	for seed := range uint64(50_000) {
		checkOrder(t, seed)
	}
}

func FuzzLadder(f *testing.F) {
	f.Add(uint64(0))
	f.Fuzz(checkOrder)
}

func TestLadder_isInTheManual(t *testing.T) {
	const total, room, maxStoreBytes, inodes = 10 << 30, 1 << 30, 1 << 30, 100_000
	n := node{maxStoreBytes: maxStoreBytes}
	n.Files = space.Files{Disk: space.Disk{Total: total, Free: total, Inodes: inodes, FreeInodes: inodes}, MaxBytes: room}
	wholes := map[string]int64{"files": room, "a client": room / 4, "database": maxStoreBytes, "free space": n.Disk.Reserve(), "inodes": inodes}

	page, err := os.ReadFile(jobstest.Path("web/docs/limits.md"))
	if err != nil {
		t.Fatal(err)
	}
	for name, l := range n.ladders() {
		var want string
		for _, step := range steps(l) {
			switch {
			case step == space.Never:
				want += " never |"
			case name == "files" && step == n.Disk.Spare():
				want += " at the reserve |"
			case name == "free space":
				step = total - step
				fallthrough
			default:
				want += fmt.Sprintf(" %.0f%% |", 100*float64(step)/float64(wholes[name]))
			}
		}

		_, row, _ := strings.Cut(string(page), "\n| "+name+" |")
		row, _, _ = strings.Cut(row, "\n")
		if !strings.HasSuffix(row, want) {
			t.Errorf("limits.md: got %q for %s, want the steps %q", row, name, want)
		}
	}
}

func TestInlineLimit_isASixteenthOfTheRoomUpTo128MiB(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct {
		files space.Files
		want  int64
	}{
		"a large disk":           {space.Files{Disk: space.Disk{Total: 100_000 * mib, Free: 100_000 * mib}}, 128 * mib},
		"a small disk":           {space.Files{Disk: space.Disk{Total: 320 * mib, Free: 320 * mib}}, 10 * mib},
		"the flag":               {space.Files{Disk: space.Disk{Total: 320 * mib, Free: 320 * mib}, MaxBytes: 32 * mib}, 2 * mib},
		"a flag beyond the disk": {space.Files{Disk: space.Disk{Total: 100 * mib, Free: 18 * mib}, MaxBytes: 1000 * mib}, mib},
	} {
		if got := c.files.InlineLimit(); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
