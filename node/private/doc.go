// Package private runs the private node, which keeps the jobs of one user's runs.
//
// The node has no dedicated process. The first process to need the node becomes the hosting
// process, and others connect through a Unix socket. When the hosting process ends or is suspended,
// the next process to connect takes over. A Dashboard connects a browser to the node.
//
// The state directory holds:
//
//	node/     the node's data directory
//	outputs/  the inbox, through which runs pass large outputs to the node without a copy
//	socket    the node's socket
//	owners/   a record for each process that uses the directory
//	ID        the name of an unfinished run, and ID.journal its progress (package journal)
//
// SQLite's write-ahead log needs shared memory, so only one host at a time may use the directory.
// The owner records (owner.go) enforce this rule without file locks, which a network file system
// may lack or keep local to each host.
package private
