// Package machine implements the commands that run a machine: they start its node or worker, and manage its keys and data.
//
// A file has a command's flags, its action and its output:
//
//	node.go          node; fleetflags.go has the flags of its fleet, and sandbox.go checks that fleet's sandbox
//	logrepeats.go    limits repeated lines in the log
//	signals.go       the second stop signal, which ends a grace
//	worker*.go       worker, with its name, --kind and --handlers
//	init.go          init
//	token.go         token
//	backup.go        backup and restore
package machine
