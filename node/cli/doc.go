// Package cli implements the workmanager command. Each subcommand turns its flags into a
// Config or a client request, and prints the result. This package lists the commands and parses
// the command line; the commands are in internal/machine, internal/service, internal/run and internal/tools.
//
// Stdout holds only the result, and JSON output only ever gains fields. Flags may precede or
// follow the arguments, and can be set in WORKMANAGER_ environment variables. The exit code
// identifies the class of error (see [Main]).
//
//	cli.go          Main, and the list of commands
//	args.go         reorders flags and arguments, and refuses empty and conflicting filters
//	empty.go        the check for empty flags that would drop a guard
//	environment.go  the variables of flags, and the check for unknown ones
//	usage.go        usage errors; suggest.go proposes a command or flag for a mistyped one
//	help.go         the help, and its groups of commands
//	completion.go   shell completion
//	version.go      the command "version"
package cli
