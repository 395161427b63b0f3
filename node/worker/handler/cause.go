package handler

import (
	"bytes"
	"slices"
	"strings"

	"workmanager/jobs/command"
	"workmanager/jobs/lazyregexp"
)

var errorLine = lazyregexp.New(`^\w*(Error|Exception)\b`)

// CauseLine returns the line of a process's output that best explains its end. That is the last one, except
// that Node.js follows an uncaught error with a stack and its own version.
func CauseLine(output []byte) string {
	last := command.LastLine(output)
	if !strings.HasPrefix(last, "Node.js v") {
		return last
	}
	for _, line := range slices.Backward(bytes.Split(output, []byte("\n"))) {
		if errorLine.MatchString(string(line)) {
			return command.LastLine(line)
		}
	}
	return last
}
