// Package e2e drives the real binary over real sockets: packaging, signals,
// kill -9, full and failing disks, power loss, input that is meant to break a
// parser. Whatever can be tested in one process is tested in its own package;
// the tests here need a process that can be killed.
//
// Package oracle compares the runner with a shell loop and GNU parallel, and package setup tests the deployment on AWS.
// Package stops checks how each sort of worker ends a running job. Packages harness and netsim provide processes and a
// faulty network.
//
// Here, the name of a file begins with its subject: service, run, deploy or docs. The harness_* files have the
// helpers that only this package needs. The name of a test begins with its subject too, so -run Fleet selects
// the fleet's tests. A test that saturates the CPU calls the helper heavy, which makes it run alone.
//
// TestMain builds the binary once. Every node listens on loopback only and
// dies with the test. Each wait is a poll with a deadline, and a test that
// fails prints what its nodes logged.
//
// Some tests need root, strace or loop devices, and skip with the reason where
// they are missing. The environment changes what runs:
//
//	WORKMANAGER_E2E_LONG=1        add the long tier, as scripts/check does
//	WORKMANAGER_E2E_LONG=soak     add the most costly tests, more rounds of faults and variants, and older releases
//	WORKMANAGER_E2E_RACE=1        the binary is built with the race detector
//	WORKMANAGER_E2E_BINARY=/dir/workmanager   test this binary instead of building one
//	WORKMANAGER_E2E_ROUNDS=15     rounds of the kill -9 loop
//	WORKMANAGER_E2E_LINES=200000  lines of a large batch
//	WORKMANAGER_E2E_BATCHES=4     batches of each shape in the batch loop
//	WORKMANAGER_E2E_SEED=1        seed of the random choices; printed by each test that uses it
//	WORKMANAGER_E2E_ORACLE=1-500  the seeds, or one seed, with which run is compared to a shell loop
//	WORKMANAGER_E2E_DASH=1        measure the cost of an open dashboard with a million jobs; takes 15 minutes
//	WORKMANAGER_E2E_DASH_JOBS, WORKMANAGER_E2E_DASH_SECONDS   that test's number of jobs, and how long it measures
//	WORKMANAGER_E2E_HISTORY_JOBS=300000   finished jobs in the store of BenchmarkHistory
//	WORKMANAGER_E2E_HISTORY_DIR=/dir      keep that store in /dir/300000, and reuse it
//	WORKMANAGER_E2E_PAIR_ROUNDS=3 rounds of the pair's kill loops
//	WORKMANAGER_E2E_TAKEOVERS=4   rounds of the take-over test
package e2e
