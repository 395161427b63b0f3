package run

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"workmanager/node/run/journal"
)

// This file finds a job's result in another run with the same --key, or in the record of an earlier release.

// copyResult gives an Adopted record the result of the record that owns it, which may be gone.
func copyResult(r, owner *journal.Record) {
	if owner == nil {
		r.State = journal.Forgotten
		return
	}
	r.State = owner.State
	r.Time = owner.Time
	r.Source = owner.Source
	r.Output = owner.Output
	r.Sum = owner.Sum
	r.Inline = owner.Inline
	r.LostFiles = owner.LostFiles
}

// findEarlierVersion chooses the key of a job whose inputs have changed under --key. They may have returned to
// a content that has a result, unless the program writes its results itself: a later attempt has replaced those.
func (p *planner) findEarlierVersion(j *job, r *journal.Record, f facts, version []string) {
	first := journal.Record{}
	p.assignKey(j, &first, version)
	if owner := p.ledger.result(first.ID); owner != nil && changedInput(f, owner) == "" {
		r.Generation = 0
		p.assignKey(j, r, version)
	}
	isTaken := func(owner *journal.Record) bool {
		writesResults := owner.WroteTarget || len(j.returns) > 0
		return writesResults || changedInput(f, owner) != ""
	}
	for owner := p.ledger.result(r.ID); owner != nil && owner.State == journal.Done && isTaken(owner); owner = p.ledger.result(r.ID) {
		r.Generation++
		p.assignKey(j, r, version)
	}
}

// adopt gives a job the result that another run with the same --key, or an earlier release, has under the
// job's ID. It returns errPlanAgain.
func (p *planner) adopt(ctx context.Context, j *job, f facts, r, owner *journal.Record) (err error) {
	if r.Input, err = p.stamp(ctx, j, r.Input); err != nil {
		return err
	}
	r.IsFile, r.Origin = j.IsFile || r.Input.Exists(), journal.Adopted
	copyResult(r, owner)
	r.Files, r.HasFiles = owner.Files, owner.HasFiles // plan compares them with the files here
	if !j.IsFile && owner.Input.Sum != "" && owner.Input.Sum != r.Input.Sum {
		r.Input = owner.Input
	}
	if j.target != nil { // whatever is there now is not this result, and not a user's change of it
		r.Target = journal.Stat(j.target.Name)
	}
	if p.Key == "" && r.Input.Ctime > owner.Time.UnixNano() {
		r.Input = journal.Stamp{} // the input has changed since, in a way that the key does not show
	}
	r.WroteTarget = false // a failed attempt in this directory has not written that result
	if j.target != nil && r.Output.Size == 0 {
		// After an earlier record of this run, the target is that attempt's result.
		mayBeProgram := r.Revision == 1 || owner.Origin == journal.Imported
		r.WroteTarget = owner.WroteTarget
		if !r.WroteTarget && mayBeProgram {
			r.WroteTarget = hasOwnTarget(j, cmp.Or(owner.Attempt.At, owner.Time))
		}
		isReusable := changedInput(f, r) == ""
		if r.WroteTarget && !r.Target.Exists() && isReusable {
			p.doubts.warn(fmt.Sprintf("%s is missing: the job did not write it here, but has written its file in another run with this --key", j.target.Name))
		}
	}
	j.record = r
	stored := *r
	stored.Output, stored.Inline = journal.Blob{}, nil // the owner's segment has them
	return cmp.Or(p.ledger.append(stored), errPlanAgain)
}

// checkAdoptedVersion warns, once, if an adopted result is from another version of the command. The survey
// sees only the versions of this run's latest records.
func (p *planner) checkAdoptedVersion(r *journal.Record) {
	if r.Origin != journal.Adopted || r.Source == nil || r.Source.Invocation == nil {
		return
	}
	if changed := p.changesFrom(r.Source.Invocation.Programs); len(changed) > 0 {
		p.versionNotice.Do(func() {
			p.doubts.warn(ListText(changed) + " changed; results from the old version kept; " + p.restartHint())
		})
	}
}

// hasOwnTarget reports whether a job that was created at the given time, ran elsewhere and printed nothing
// seems to have written its target itself.
func hasOwnTarget(j *job, created time.Time) bool {
	now := journal.Stat(j.target.Name)
	if now.Size == 0 {
		return false
	}
	return now.Ctime > created.UnixNano() || j.namesTarget()
}
