//go:build linux

package setup

import (
	"os"
	"path/filepath"
	"testing"

	"workmanager/node/tests/e2e/harness"
)

func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) == "aws" { // see aws_test.go
		os.Exit(awsCLI())
	}
	os.Exit(harness.Main(m))
}
