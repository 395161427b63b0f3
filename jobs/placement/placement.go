// Package placement decides which of the fleet's workers gets a program job. The workers are filled one after another,
// so that the spare ones become idle and end. The dispatcher and the fleet's simulator share this rule.
package placement

import "cmp"

// Worker is a worker of the fleet that has a free slot.
type Worker struct {
	Name    string
	Running int // the number of jobs that it holds, of all kinds
}

// Compare returns a negative number if a gets a job before b: the fullest worker comes first, and names break ties.
func Compare(a, b Worker) int {
	return cmp.Or(cmp.Compare(b.Running, a.Running), cmp.Compare(a.Name, b.Name))
}
