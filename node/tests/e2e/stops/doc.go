// Package stops tests the contract of workers.md, "How a job ends": each sort of worker (sorts_test.go) meets each
// event (events_test.go), with the real binary. The test controls every job through a socket (execution_test.go).
//
// Package e2e describes the environment variables.
package stops
