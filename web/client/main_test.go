package client_test

import (
	"flag"
	"os"
	"runtime"
	"strconv"
	"testing"
)

// tempDir has the binary and the data of the examples' nodes.
var tempDir string

func TestMain(m *testing.M) {
	// Most tests wait for a retry or a renewal, so more of them run at once than there are cores.
	if err := flag.Set("test.parallel", strconv.Itoa(6*runtime.GOMAXPROCS(0))); err != nil {
		panic(err)
	}

	tempDir = must(os.MkdirTemp("", "workmanager-client-"))
	defer os.RemoveAll(tempDir)
	m.Run()
}
