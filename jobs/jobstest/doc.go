// Package jobstest is the conformance test for stores of rows: [Exercise] checks the same replication
// guarantees against the SQLite store and against the simulator's store in memory. A rule broken by
// either store fails the test.
//
//	jobstest.go  the interfaces that a store must implement
//	exercise.go  Exercise; node.go has its two nodes
//	feed.go      the cases for the feed; floor.go, home.go and results.go have those for their subjects
//	random.go    random operations
//
// Package jobs defines the terms feed, chunk, cursor, boot and floor.
//
// Helpers for the tests of any package:
//
//	addr.go      ReserveAddr
//	buffer.go    a buffer that is safe for concurrent use
//	check.go     Check and Must, for unexpected errors
//	env.go       hides the user's settings and locale from the importing tests
//	gc.go        makes the importing tests collect garbage as seldom as a node does
//	kill.go      Kill, for a process ID that the test has read or computed
//	path.go      Path, for a file of the repository
//	queue.go     enqueues, leases and reports hash jobs
//	race.go      whether the race detector is on
//	wait.go      Eventually, Await and Poll, which wait for a state
package jobstest
