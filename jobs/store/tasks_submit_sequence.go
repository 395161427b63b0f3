package store

import "workmanager/jobs"

// linkSequences links each submission with InSequence set to the outcome of the previous one in its group.
// The slice valid holds one submission for each spec in batch whose outcome in out has no error.
func linkSequences(valid []submission, batch []jobs.TaskSpec, out []jobs.Outcome) {
	last := map[string]*jobs.Outcome{}
	for i := range batch {
		spec := &batch[i]
		var previous *jobs.Outcome
		if spec.InSequence {
			previous = last[spec.Group.Key]
			last[spec.Group.Key] = &out[i]
		}
		if out[i].Err == nil {
			valid[0].previous = previous
			valid = valid[1:]
		}
	}
}

// followsRefusal reports whether the previous job of s's group in this batch was refused. Then s must be refused
// too, or it would overtake that job when the client submits it again.
func (s *submission) followsRefusal() bool { return s.previous != nil && s.previous.Err != nil }
