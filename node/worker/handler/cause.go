package handler

import (
	"bytes"
	"slices"

	"workmanager/jobs/command"
	"workmanager/jobs/lib/lazyregexp"
)

var (
	// traceEnd matches the last line of a crash report of Node.js or Go, and errorLine the line that names the error.
	traceEnd  = lazyregexp.New(`^Node\.js v|^\d+: 0x|\.go:\d+ \+0x[0-9a-f]+$`)
	errorLine = lazyregexp.New(`^\w*(Error|Exception|Rejection)\b|^(panic|fatal error|FATAL ERROR): `)
)

// CauseLine returns the line of a process's output that best explains its end. That is the last one, except
// that Node.js and Go follow a fatal error with a stack trace.
func CauseLine(output []byte) string {
	last := command.LastLine(output)
	if !traceEnd.MatchString(last) {
		return last
	}
	for _, line := range slices.Backward(bytes.Split(output, []byte("\n"))) {
		if errorLine.MatchString(string(line)) {
			return command.LastLine(line)
		}
	}
	return last
}
