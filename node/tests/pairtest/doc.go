// Package pairtest has only tests. They run two whole nodes with real databases and blob files.
// Only the network and the time are virtual, so machine load cannot change a result.
// Like the simulators, they do not run under the race detector.
//
// pair_test.go has the pair, and network_test.go its network. The *seeded_test.go files inject random
// faults; WORKMANAGER_PAIR_SEEDS=N runs N seeds.
package pairtest
