//go:build linux

package e2e

import (
	"log"
	"os"
	"testing"

	"workmanager/node/tests/e2e/harness"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 4 && os.Args[1] == "conformance" {
		if err := conformanceProgram(os.Args[2], os.Args[3]); err != nil {
			log.Fatal(err)
		}
		return
	}
	os.Exit(harness.Main(m))
}
