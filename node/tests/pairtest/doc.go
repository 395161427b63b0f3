// Package pairtest has only tests. They run two whole nodes with real databases and blob files.
// Only the network and the time are virtual, so machine load cannot change a result.
// The race detector runs the tests that call runGossipingPair, and skips those that call
// runVirtualPair or runUnstartedPair.
//
// pair_test.go has the pair, network_test.go its network, and gossip_test.go its gossip. The
// *seeded_test.go files inject random faults; WORKMANAGER_PAIR_SEEDS=N runs N seeds.
package pairtest
