// Package oracle compares the runner with independent references: "workmanager run" with a shell loop and a model of
// its rules (run_test.go), and "workmanager parallel" with GNU parallel (parallel_test.go).
//
// Package e2e has the test data and describes the environment variables.
package oracle
