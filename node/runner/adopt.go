package runner

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/rules"
)

// This file finds a job's result in another run with the same --key, or in a record stored up to 0.3.0. Reusing such a
// result is called adopting it, and the record that holds it is its owner. Below, a job's key is its idempotency key
// (Record.Key), not the value of --key.

// copyResult copies the result from owner, the record that holds it, into the Adopted record r. If owner is nil, r becomes
// Forgotten.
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

// findRecordWithKey returns the record of another run that has the key of r, or nil.
func (p *Planner) findRecordWithKey(r *journal.Record) *journal.Record {
	if p.cfg.Node != "" && p.cfg.Key != "" {
		return p.ledger.siblings()[r.Key]
	}
	return p.ledger.result(r.ID)
}

// rekeyOnConflict gives a job under --key a new key if its current key belongs to a record with different inputs.
func (p *Planner) rekeyOnConflict(j *Job, r *journal.Record, f rules.Facts, version []string) {
	owner := p.findRecordWithKey(r)
	if owner == nil || !rules.HasOtherContent(f, owner) {
		return
	}
	f.Last = owner
	r.Generation = rules.NextGeneration(f)
	p.assignKey(j, r, version)
	p.findEarlierVersion(j, r, f, version)
}

// findChangedVersion chooses the key of a job that has no record yet under --key. In another run, the job's inputs may have
// changed to the content that they have here, in which case that run derived a new key from the content. The job takes that
// key if a record with the same inputs exists under it.
func (p *Planner) findChangedVersion(j *Job, r *journal.Record, f rules.Facts, version []string) {
	f.Last = new(journal.Record)
	changed := journal.Record{Generation: rules.NextGeneration(f)}
	p.assignKey(j, &changed, version)
	if owner := p.findRecordWithKey(&changed); owner != nil && !rules.HasOtherContent(f, owner) {
		r.Generation = changed.Generation
		p.assignKey(j, r, version)
	}
}

// findEarlierVersion chooses the key of a job whose inputs have changed under --key. If they were reverted to content that
// already has a result, it picks that result's key, so that the result is reused. It picks an unused key instead if the program
// writes its own result files, because a later attempt has overwritten those.
func (p *Planner) findEarlierVersion(j *Job, r *journal.Record, f rules.Facts, version []string) {
	differs := func(owner *journal.Record) bool {
		return rules.ChangedInput(f, owner) != "" || rules.HasOtherContent(f, owner)
	}

	first := journal.Record{}
	p.assignKey(j, &first, version)
	if owner := p.findRecordWithKey(&first); owner != nil && !differs(owner) {
		r.Generation = 0
		p.assignKey(j, r, version)
	}

	isTaken := func(owner *journal.Record) bool {
		if owner == nil || owner.State == journal.Purged {
			return false
		}
		writesResults := owner.WroteTarget || len(j.Returns) > 0
		return writesResults || differs(owner)
	}
	for isTaken(p.findRecordWithKey(r)) {
		r.Generation++
		p.assignKey(j, r, version)
	}
}

// adopt reuses the result that another run with the same --key, or a release up to 0.3.0, recorded under the job's ID. On
// success it returns errPlanAgain, so that the job is planned again with its new record.
func (p *Planner) adopt(ctx context.Context, j *Job, f rules.Facts, r, owner *journal.Record) (err error) {
	if rules.HasOtherContent(f, owner) { // the other run finished the job after the key was chosen
		return errPlanAgain
	}
	if r.Input, err = p.Stamp(ctx, j, r.Input); err != nil {
		return err
	}

	r.IsFile, r.Origin = j.Input.IsFile || r.Input.Exists(), journal.Adopted
	copyResult(r, owner)
	r.InputChange, r.Doubts = owner.InputChange, p.adoptDoubts(j, owner)

	r.Files, r.HasFiles = slices.Clone(owner.Files), owner.HasFiles
	for i, file := range r.Files {
		switch {
		case file.Role == journal.Read: // the content is the same, but detecting a later change needs this copy's stamp
			r.Files[i].Stamp = journal.FindFile(f.Files, file.Name).Stamp
		case file.Role == journal.Returned && !journal.Stat(file.Name).HasSameSizeAndMtime(file.Stamp):
			r.Files[i].Stamp = journal.Stamp{} // marks the file as missing or different here, for checkAdoptedResults
		}
	}

	if j.Target != nil { // stamp any existing file, so that it is not taken for a user's edit of this result
		r.Target = journal.Stat(j.Target.Name)
	}
	if p.cfg.Key == "" && r.Input.Ctime > owner.Time.UnixNano() {
		r.Input = journal.Stamp{} // the input has changed since, in a way that the key does not show
	}

	r.WroteTarget = false // r may have it from a failed attempt here, which did not write the adopted result
	if j.Target != nil && r.Output.Size == 0 {
		// The job printed nothing, so the program may have written the target itself. But if this run has an earlier record
		// of the job, an existing target comes from that earlier attempt, not from the owner's.
		mayBeProgram := r.Revision == 1 || owner.Origin == journal.Imported
		r.WroteTarget = owner.WroteTarget
		if !r.WroteTarget && mayBeProgram {
			r.WroteTarget = HasOwnTarget(j, cmp.Or(owner.Attempt.At, owner.Time))
		}
	}

	j.Record = r
	stored := *r
	stored.Output, stored.Inline = journal.Blob{}, nil // the output is stored in the other run's segment
	return cmp.Or(p.ledger.append(stored), errPlanAgain)
}

// adoptDoubts returns the doubts of another run's record: the reasons why its result may be wrong. If the job's target here
// has the content that owner records, the doubts get that file's stamp, so that they apply to it too.
func (p *Planner) adoptDoubts(j *Job, owner *journal.Record) []journal.Doubt {
	history := doubtHistory{p.update.tracker}
	if len(owner.Doubts) == 0 || j.Target == nil || history.isLastWriter(owner.ID, j.Target.Name) {
		return owner.Doubts
	}
	if !j.Target.Has(jobs.Content{Sum: owner.Sum, Size: owner.Output.Size}) {
		return owner.Doubts
	}
	return restampDoubts(owner.Doubts, j.Target.Name, journal.Stat(j.Target.Name))
}

// checkAdopted warns if a result reused from another run may be missing or out of date.
func (p *Planner) checkAdopted(j *Job, r *journal.Record) {
	p.CheckAdoptedVersion(r)
	if r.Origin != journal.Adopted {
		return
	}
	if owner := p.findRecordWithKey(r); owner != nil {
		p.checkAdoptedResults(j, r, owner)
	}
}

// checkAdoptedResults warns of result files that the program wrote in the run of the record owner and that are missing or
// different here. It skips files that were present at adoption, since the user may change or remove those.
func (p *Planner) checkAdoptedResults(j *Job, r, owner *journal.Record) {
	check := func(name string, isOwners func(now journal.Stamp) bool) {
		const reason = "the job did not write it here, but has written its file in another run with this --key; move it here, or use another --key"
		switch now := journal.Stat(name); {
		case !now.Exists():
			p.resultWarnings.warn(fmt.Sprintf("%s is missing: %s", name, reason))
		case !isOwners(now):
			p.resultWarnings.warn(fmt.Sprintf("%s may be stale: %s", name, reason))
		}
	}

	// isOwnersTarget reports whether a stamp may be that of the target that the owner's attempt wrote.
	isOwnersTarget := func(s journal.Stamp) bool {
		mayBeOwners := !owner.HasFiles || wasWrittenDuring(s, owner)
		return s.Exists() && mayBeOwners
	}
	if r.WroteTarget && !isOwnersTarget(r.Target) {
		check(j.Target.Name, isOwnersTarget)
	}

	for _, file := range r.Files {
		if file.Role != journal.Returned || file.Stamp.Exists() {
			continue
		}
		if theirs := journal.FindFile(owner.Files, file.Name); theirs != nil {
			check(file.Name, theirs.Stamp.HasSameSizeAndMtime)
		}
	}
}

// wasWrittenDuring reports whether a file was last changed during the attempt that r records.
func wasWrittenDuring(file journal.Stamp, r *journal.Record) bool {
	const clockStep = 10 * time.Millisecond // file times lag behind the clock
	start := r.Attempt.At.Add(-clockStep)
	isDuring := func(t int64) bool { return start.UnixNano() <= t && t <= r.Time.UnixNano() }
	return isDuring(file.Mtime) || isDuring(file.Ctime)
}

// CheckAdoptedVersion warns if a reused result is from another run, with another version of the command. The
// inputScanner does not notice that, since it checks only the command versions in this run's latest records.
func (p *Planner) CheckAdoptedVersion(r *journal.Record) {
	source := r.Source
	if p.cfg.Node != "" && p.cfg.Key != "" {
		owner := p.findRecordWithKey(r)
		if owner == nil || owner.Time.After(r.Time) {
			return
		}
		source = owner.Source
	} else if r.Origin != journal.Adopted {
		return
	}

	if source == nil || source.Invocation == nil {
		return
	}
	if _, isChecked := p.checkedSources.LoadOrStore(source, true); isChecked {
		return
	}

	changed := p.changes.withoutWritten(p.changes.changedFrom(source.Invocation.Programs), source.Invocation.Family)
	if len(changed) > 0 {
		p.resultWarnings.warn(p.cfg.describeOutdated(changed, rules.Reuse))
	}
}

// WarnOfDroppedCell warns that a result is outdated because a release up to 0.5.0 submitted its job, and left an empty
// cell out of the command's arguments.
func (p *Planner) WarnOfDroppedCell() {
	p.resultWarnings.warn(p.cfg.describeOutdated([]string{emptyCellChange}, rules.Reuse))
}

// HasOwnTarget reports whether a job that was created at the given time, ran elsewhere and printed nothing
// seems to have written its target itself.
func HasOwnTarget(j *Job, created time.Time) bool {
	now := journal.Stat(j.Target.Name)
	if now.Size == 0 {
		return false
	}
	return now.Ctime > created.UnixNano() || j.namesTarget()
}
