// Package private runs the private node, which lists the jobs of one user's local runs.
//
// A local run starts no node and writes only its journal (package journal). The private node is an index
// of the journals: see package index. It also accepts runs of 0.2.0 and 0.3.0, which submit their jobs.
//
// The node has no dedicated process. The first process to need the node becomes the hosting
// process, and others connect through a Unix socket. When the hosting process ends or is suspended,
// the next process to connect takes over. A Dashboard connects a browser to the node.
//
// In addition to the journals, the state directory holds:
//
//	node/     the node's data directory
//	socket    the node's socket
//	owners/   a record for each process that uses the node
//
// SQLite's write-ahead log needs shared memory, so only one host at a time may use the node.
// The owner records (owner.go) enforce this rule without file locks, which a network file system
// may lack or keep local to each host.
package private
