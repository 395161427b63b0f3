// Package journal is the record of runs on the user's machine.
//
// Each invocation of a run writes a segment: a directory that no other process appends to. The
// segments of an unfinished run, or of all runs with one --key, form a scope. Segments of finished runs are retired:
// moved to the history or deleted. A frame is one checksummed entry of a journal file. A job is forgotten when its record
// stops counting, so that it runs again. In this package, a peer is another invocation's segment. The state directory has:
//
//	format                      the version of this layout
//	paused                      the paused queue or kinds; see Pause
//	swept                       touched by each Sweep
//	runs/SCOPE/control          cancellations and watched jobs; see Control
//	runs/SCOPE/SEGMENT/journal  the invocation, the records of its jobs, and events
//	runs/SCOPE/SEGMENT/outputs  small outputs, and the ends of stderr
//	runs/SCOPE/SEGMENT/output-N a large output
//	runs/SCOPE/SEGMENT/log-ID   the live log of a watched job
//	runs/SCOPE/SEGMENT/live     locked and rewritten every second until the invocation ends
//	runs/SCOPE/SEGMENT/fence    exists while programs may be running; see Fence
//	history/SEGMENT/            a segment of a finished run
//	results/DIRECTORY/LOG       the attempts that wrote results in one working directory; see Results
//
// A Journal is one invocation's view of its scope. Invocations exclude each other from a job without
// file locks, which may be local to a host: each appends a claim to its own journal, and then reads
// the journals of the others. Of two that claim a job together, at least one sees the other and withdraws.
//
// # Files
//
// Formats:
//
//	layout.go    the version and the names of the state directory
//	record.go    the record of a job; encode.go has its binary form
//	doubt.go     why a recorded result may be wrong
//	stamp.go     the state of a file; identity.go has the stored hashes
//
// One run:
//
//	journal.go   Journal, and its claims
//	writer.go    writes a segment; segment.go reads one, through cache.go
//	scope.go     combines the segments of a scope; positions.go finds each job's latest record
//	live.go      whether an invocation is alive; fence.go covers the programs of a dead one
//	control.go   pauses, cancellations and live logs
//	receipts.go  the files that jobs have returned from hosts
//	finish.go    ends a run, and moves its segments to the history
//
// Several runs:
//
//	list.go      lists runs
//	history.go   finds a job in finished runs; earlier.go finds earlier runs, and siblings.go those at a node
//	results*.go  the journal of results, its merging and its renewal; attempt.go has its entries
//	sweep.go     the retention; purge.go erases jobs on request
//	import.go    publishes imported segments
package journal
