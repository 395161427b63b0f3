package commit

import (
	"context"
	"sync"

	"workmanager/jobs"
	"workmanager/jobs/quarantine"
)

// QuarantineList is the replicated list of quarantined workers. See *verify.Verifier.
type QuarantineList interface {
	Quarantines() ([]quarantine.Record, quarantine.Sum)
	QuarantineReason(w jobs.Worker) string
	OrderQuarantine(ctx context.Context, do, worker, by, reason string) error
}

// Workers tracks which remote workers get no leases: quarantined workers, barred for wrong results or by
// an operator, and draining workers, about to be terminated. Workers is safe for concurrent use.
type Workers struct {
	QuarantineList

	mu           sync.Mutex               // guards instructions
	instructions map[string]workerCommand // by worker name
}

// workerCommand is a command from the autoscaler, sent in the response to the worker's next request.
type workerCommand struct {
	jobs.Instructions
	isSent bool // the drain order has been sent in a response, though the worker may not have received it
}

// SetInstructions replaces all instructions, and returns how many workers have begun to drain.
func (ws *Workers) SetInstructions(byName map[string]jobs.Instructions) (newDrains int) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	instructions := make(map[string]workerCommand, len(byName))
	for name, o := range byName {
		old := ws.instructions[name]
		instructions[name] = workerCommand{o, o.Drain && old.isSent}
		if o.Drain && !old.Drain {
			newDrains++
		}
	}
	ws.instructions = instructions
	return newDrains
}

// TakeInstructions returns the instructions for a worker and marks them as sent.
func (ws *Workers) TakeInstructions(w jobs.Worker) jobs.Instructions {
	reason := ws.QuarantineReason(w)
	ws.mu.Lock()
	defer ws.mu.Unlock()
	var o workerCommand
	if w.Instance != "" {
		if o = ws.instructions[w.Name]; o.Drain {
			ws.instructions[w.Name] = workerCommand{o.Instructions, true}
		}
	}
	o.Quarantined = reason
	return o.Instructions
}

// Draining reports whether a worker is draining, and whether the drain order was sent.
func (ws *Workers) Draining(w jobs.Worker) (isDraining, isSent bool) {
	if w.Instance == "" { // a node's own worker
		return false, false
	}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	o := ws.instructions[w.Name]
	return o.Drain, o.isSent
}

// remote returns a jobs.Worker that stands for the named worker outside the nodes. Its Instance field, normally a random
// ID of the worker's process, is "" only for a worker inside a node's process. Instructions and quarantines only check whether
// the field is empty, so any other value will do.
func remote(name string) jobs.Worker { return jobs.Worker{Name: name, Instance: "any"} }

// IsBarred reports whether a remote worker is draining or quarantined.
func (ws *Workers) IsBarred(name string) bool { return ws.IsDraining(name) || ws.IsQuarantined(name) }

func (ws *Workers) IsDraining(name string) bool {
	isDraining, _ := ws.Draining(remote(name))
	return isDraining
}

func (ws *Workers) IsQuarantined(name string) bool { return ws.QuarantineReason(remote(name)) != "" }

// Quarantined maps the name of each quarantined remote worker to the reason.
func (ws *Workers) Quarantined() map[string]string {
	rows, _ := ws.Quarantines()
	reasons := map[string]string{}
	for i := range rows {
		if r := &rows[i]; r.Barred && !r.Inside { // not lifted, and not a node's own worker
			reasons[r.Worker] = r.Reason
		}
	}
	return reasons
}
