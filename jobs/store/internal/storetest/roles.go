package storetest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"testing"

	"workmanager/jobs/store/internal/datadir"
)

// Roles are the functions that a test binary can run instead of tests, in a separate process that may
// be stopped or killed, or have private mounts. See Self.
var Roles = map[string]func() error{}

const roleVar = "WORKMANAGER_STORE_TEST_ROLE"

// Main runs the role that Self has chosen, or else the tests.
func Main(m *testing.M) {
	if err := datadir.InitSQLite(); err != nil { // a test may open a database without a store
		panic(err)
	}
	role, ok := os.LookupEnv(roleVar)
	if !ok {
		os.Exit(m.Run())
	}
	if err := Roles[role](); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

// Self returns a command that runs this test binary in the given role.
func Self(ctx context.Context, role string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, os.Args[0], args...)
	cmd.Env = append(os.Environ(), roleVar+"="+role)
	return cmd
}
