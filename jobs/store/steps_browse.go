package store

import (
	"context"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/store/internal/sqlrows"
)

const (
	latestStepsSQL = `
SELECT s.id, s.rank, s.created_at, s.action, t.input_size, t.input, NULL
FROM (SELECT j.n, j.id, j.rank, j.created_at, a.action` + inFamily + ` AND +j.rank <> 1 /* not failed */ ORDER BY j.id DESC LIMIT ?4) AS s
CROSS JOIN tasks AS t ON t.n = s.n ORDER BY s.id`

	childRanksSQL = `SELECT +j.rank, count(*)` + inFamily + ` GROUP BY 1`
	childrenSQL   = `SELECT j.n` + inFamily + ` ORDER BY +j.rank <> 1 /* not failed */, +j.rank, j.n` // the failed ones first
)

// Latest returns up to limit steps from the end of a job's chain, oldest first and without their values. Unless before is
// zero, they end at its predecessor. Its cost does not grow with the chain.
func (s *Steps) Latest(ctx context.Context, parent, before jobs.ID, limit int) (tail []jobs.Step, _ error) {
	args := familyArgs(parent, jobs.RoleStep, jobs.RoleStep, limit)
	if family, role := jobs.SplitID(before); family == jobs.FamilyOf(parent) && role == jobs.RoleStep {
		args[1] = append(before[:], 0) // the range includes that step, which names its branch
		args[3] = limit + 1
	}

	steps := map[jobs.ID]*jobs.Step{}
	var last jobs.ID
	err := s.eachRow(ctx, latestStepsSQL, func(r scanner) error {
		step, _, _, err := scanStep(r)
		steps[step.ID] = &step
		if jobs.StepPosition(step.ID) > jobs.StepPosition(last) { // a tie is decided as in jobs.LongestChain
			last = step.ID
		}
		return err
	}, args...)
	if err != nil {
		return nil, s.readError("read the steps of a job", err)
	}

	if before != (jobs.ID{}) {
		if steps[before] == nil {
			return nil, jobs.Errorf(jobs.CodeNotFound, "job %s has no step %s", parent, before)
		}
		last = steps[before].After
	}
	for step := steps[last]; step != nil && len(tail) < limit; step = steps[step.After] {
		tail = append(tail, *step)
	}
	slices.Reverse(tail)
	return tail, nil
}

// ValueHead returns the hash of a step's value, and up to limit bytes from its start. head is nil if the value is deleted.
func (s *Steps) ValueHead(ctx context.Context, step jobs.ID, limit int64) (sum jobs.Value, head []byte, _ error) {
	t, found, err := s.task(ctx, step)
	isStored := t.Phase != jobs.Over || t.InputKept // another job may keep the bytes of a deleted value
	if found && isStored {
		head = s.blobs.readHead(ctx, &t, t.Input, limit)
	}
	return t.Input.Sum, head, err
}

// Children returns up to limit children of a job from an offset on, and their total. Failed ones come first, then open
// ones, and the oldest among equals.
func (s *Steps) Children(ctx context.Context, parent jobs.ID, offset, limit int) (page []jobs.Row, total int, _ error) {
	rows, err := sqlrows.Collect(ctx, s.query, childrenSQL, sqlrows.Column[int64], familyArgs(parent, jobs.RoleChild, jobs.RoleChild)...)
	if err == nil && len(rows) > offset {
		page, err = s.browser.rowsByNumber(ctx, rows[offset:min(len(rows), offset+limit)])
	}
	return page, len(rows), s.readError("list the children of a job", err)
}

// CountChildren returns the number of a job's children in each rank.
func (s *Steps) CountChildren(ctx context.Context, parent jobs.ID) (map[jobs.Rank]int, error) {
	counts := map[jobs.Rank]int{}
	err := s.eachRow(ctx, childRanksSQL, func(r scanner) error {
		var rank jobs.Rank
		var count int
		err := r.Scan(&rank, &count)
		counts[rank] = count
		return err
	}, familyArgs(parent, jobs.RoleChild, jobs.RoleChild)...)
	return counts, s.readError("count the children of a job", err)
}
