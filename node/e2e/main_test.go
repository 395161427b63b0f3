package e2e

import (
	"flag"
	"fmt"
	"hash/crc32"
	"io/fs"
	"log"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// binary is the path of the binary under test.
var binary string

// raced tells that the binary has the race detector in it: it is slow, and its
// memory says nothing.
var raced = os.Getenv("WORKMANAGER_E2E_RACE") == "1"

func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) == "aws" { // see deploy_aws_test.go
		os.Exit(awsCLI())
	}
	if len(os.Args) == 4 && os.Args[1] == "conformance" {
		if err := conformanceProgram(os.Args[2], os.Args[3]); err != nil {
			log.Fatal(err)
		}
		return
	}
	os.Exit(run(m))
}

// run builds the binary and runs the tests; it is a function of its own so that
// its folder is removed before the exit.
func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "workmanager-e2e-")
	if err != nil {
		fmt.Fprintln(os.Stderr, "make folder for the binary:", err)
		return 1
	}
	defer os.RemoveAll(dir)
	// No test asks anybody but those that it starts: not the instance metadata
	// service, on an instance, too, and not AWS.
	for k, v := range map[string]string{"AWS_EC2_METADATA_DISABLED": "true", "AWS_ENDPOINT_URL": "http://127.0.0.1:1", "AWS_ENDPOINT_URL_EC2": ""} {
		if err := os.Setenv(k, v); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
	}
	// These tests mostly wait, so more of them can run at once than there are cores.
	// This only changes the default: m.Run parses -parallel afterwards.
	if err := flag.Set("test.parallel", strconv.Itoa(max(4, runtime.GOMAXPROCS(0)))); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	if binary = os.Getenv("WORKMANAGER_E2E_BINARY"); binary != "" && !raced {
		return m.Run()
	}
	binary = filepath.Join(dir, "workmanager")
	// DWARF doubles the time to link. In a test build, hash workers keep their normal priority.
	args := []string{"build", "-ldflags=-w -X workmanager/jobs/worker.testBuild=1", "-o", binary}
	if raced {
		// SQLite itself is not ours to check, and 37 times slower when it is.
		args = append(args, "-race", "-gcflags=modernc.org/sqlite/lib=-race=false",
			"-gcflags=modernc.org/libc=-race=false", "-gcflags=modernc.org/memory=-race=false")
	}
	build := exec.Command("go", append(args, "workmanager")...)
	if out, err := build.CombinedOutput(); err != nil {
		fmt.Fprintf(os.Stderr, "%v: %v\n%s", build.Args, err, out)
		return 1
	}
	return m.Run()
}

// recordInputs shows the test cache what the binary was built from. The cache
// records only what is read during m.Run, so without this a change to the product
// would leave these tests "ok (cached)". Listing a directory records the size and
// modification time of its files.
var recordInputs = sync.OnceFunc(func() {
	os.Getenv("WORKMANAGER_E2E_RACE")
	_, _ = os.Stat(os.Getenv("WORKMANAGER_E2E_BINARY")) // usually unset
	const root = "../.."
	_ = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error { // an unreadable directory is no source
		if err == nil && d.IsDir() && path != root && strings.HasPrefix(d.Name(), ".") {
			return fs.SkipDir
		}
		return nil
	})
})

// number returns an environment variable, or def if it is not set.
func number(t testing.TB, name string, def int) int {
	t.Helper()
	s := os.Getenv(name)
	if s == "" {
		return def
	}
	n, err := strconv.Atoi(s)
	if err != nil || n < 1 {
		t.Fatalf("%s=%s: want a whole number from 1", name, s)
	}
	return n
}

// random returns a source that depends only on the seed, which it logs, and on the test's name.
func random(t *testing.T) *rand.Rand {
	t.Helper()
	seed := number(t, "WORKMANAGER_E2E_SEED", 1)
	t.Logf("seed: WORKMANAGER_E2E_SEED=%d", seed)
	stream := crc32.ChecksumIEEE([]byte(t.Name()))
	return rand.New(rand.NewPCG(uint64(seed), uint64(stream)))
}

// need skips the test unless all tools are there and, with root, the user is.
func need(t *testing.T, root bool, tools ...string) {
	t.Helper()
	if root && os.Geteuid() != 0 {
		t.Skip("needs root, for mounts of its own")
	}
	for _, tool := range tools {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skipf("needs %s, which is not installed", tool)
		}
	}
}

// poll calls done until it returns "", and fails with what it said last if that
// has not come after d.
func poll(t testing.TB, d time.Duration, what string, done func() string) {
	t.Helper()
	pollEvery(t, 10*time.Millisecond, d, what, done)
}

// pollSlowly is poll for a lasting state that is expensive to read.
func pollSlowly(t testing.TB, d time.Duration, what string, done func() string) {
	t.Helper()
	pollEvery(t, 200*time.Millisecond, d, what, done)
}

func pollEvery(t testing.TB, interval, d time.Duration, what string, done func() string) {
	t.Helper()
	tick := time.NewTicker(interval)
	defer tick.Stop()
	end := time.Now().Add(d)
	for {
		left := done()
		if left == "" {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("%s: not within %v: %s", what, d, left)
		}
		<-tick.C
	}
}

// pause waits for d. It is for the moment of a fault, never for an outcome.
func pause(d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	<-timer.C
}
