//go:build linux

package oracle

import (
	"os"
	"testing"

	"workmanager/node/tests/e2e/harness"
)

func TestMain(m *testing.M) {
	os.Exit(harness.Main(m))
}
