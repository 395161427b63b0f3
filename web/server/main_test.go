package server_test

import (
	"flag"
	"os"
	"runtime"
	"strconv"
	"testing"
)

func TestMain(m *testing.M) {
	// Many tests wait for an interval of the node, so more tests run at once than there are cores.
	// This only changes the default: m.Run parses -parallel afterwards.
	if err := flag.Set("test.parallel", strconv.Itoa(2*runtime.GOMAXPROCS(0))); err != nil {
		panic(err)
	}
	runtime.GOMAXPROCS(3 * runtime.GOMAXPROCS(0)) // as in node.Tune: the hash worker of each test must not delay requests
	os.Exit(m.Run())
}
