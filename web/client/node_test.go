package client_test

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
)

// untilStdinCloses is a script that runs its arguments, and sends them SIGTERM at the end of stdin. So a node
// also stops if an example exits or is killed. The script must lead a process group.
const untilStdinCloses = `exec 3<&0
(read -r line <&3; kill -s TERM -- -$$) >/dev/null 2>&1 &
exec "$@"`

// startNode starts a node as a process, and returns its URL.
func startNode(workers int) (url string, stop func()) {
	dir := must(os.MkdirTemp(tempDir, "node"))
	cmd := exec.Command("sh", "-c", untilStdinCloses, "sh", nodeBinary(), "node", "--data-dir", dir,
		"--listen", "127.0.0.1:0", "--gossip", "", "--workers", strconv.Itoa(workers), "--output", "json")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	var log strings.Builder
	cmd.Stderr = &log
	stdin, stdout := must(cmd.StdinPipe()), must(cmd.StdoutPipe())
	if err := cmd.Start(); err != nil {
		panic(err)
	}

	stop = func() {
		_ = stdin.Close() // Wait reports the outcome
		if err := cmd.Wait(); err != nil {
			panic(fmt.Sprintf("node: %v\n%s", err, &log))
		}
	}

	var started struct{ URL string } // printed once the node listens
	if err := json.NewDecoder(stdout).Decode(&started); err != nil {
		stop()
		panic(err)
	}
	return started.URL, stop
}

// nodeBinary returns the path of the workmanager command. It builds it at most once.
var nodeBinary = sync.OnceValue(func() string {
	if binary := os.Getenv("WORKMANAGER_E2E_BINARY"); binary != "" {
		return binary
	}

	// The test cache records the directories that a test lists, and so notices a change to the node.
	_ = filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error { // an unreadable directory is no source
		if err == nil && d.IsDir() && path != "../.." && strings.HasPrefix(d.Name(), ".") {
			return fs.SkipDir
		}
		return nil
	})

	// Unlike go build, go run caches the linked binary. With these flags, the end-to-end tests share it.
	binary := filepath.Join(tempDir, "workmanager")
	build := exec.Command("go", "run", "-exec", "cp", "-ldflags=-X workmanager/jobs/hash/hashworker.testBuild=1", "workmanager", binary)
	if out, err := build.CombinedOutput(); err != nil {
		panic(fmt.Sprintf("%v: %v\n%s", build.Args, err, out))
	}
	return binary
})

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
