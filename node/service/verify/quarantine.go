package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/quarantine"
	"workmanager/jobs/store"
	"workmanager/web/api"
)

// A quarantine denies a worker leases at both nodes, after a wrong hash or on an operator's command. This file
// stores the quarantines, and merges the rows of the peer. A row's Subject is a worker's name, with Inside set
// for a node's built-in worker; Turn counts the row's changes from 1.

const (
	maxListedQuarantines = 100
	// maxMarks bounds the unsaved changes to the list of jobs to recompute, which accumulate while the disk is not
	// writable. One quarantine may concern the whole history.
	maxMarks = historyBytes / resultBytes
	// shareTimeout bounds how long an operator's command waits for the peer.
	shareTimeout = time.Second
)

// durable is the state that survives a restart, plus the changes not yet saved. Verifier.mu guards it.
type durable struct {
	rows    map[quarantine.Subject]quarantine.Record // includes lifted quarantines
	list    []quarantine.Record                      // sorted copy of rows; nil if out of date
	sum     quarantine.Sum                           // checksum of list
	lifted  chan struct{}                            // closed when a quarantine is lifted
	unsaved map[quarantine.Subject]struct{}          // keys of rows to write
	marks   map[jobs.ID]mark
	sweeps  sweeps
	stored  int // the length of the stored list of jobs to recompute
}

// mark is an unsaved change to the stored list of jobs to recompute.
type mark struct {
	kind  markKind
	since time.Time // see store.Doubt
}

type markKind uint8

const (
	markClear     markKind = iota // remove the job
	markSuspected                 // a worker that contributed to the result was wrong elsewhere
	markDisputed                  // the job has conflicting values
)

func (d *durable) init() {
	d.rows, d.unsaved, d.marks = map[quarantine.Subject]quarantine.Record{}, map[quarantine.Subject]struct{}{}, map[jobs.ID]mark{}
	d.lifted, d.list = make(chan struct{}), []quarantine.Record{}
	d.sum = quarantine.SumOf(nil)
}

// mark adds a job to the stored list on the next Save. The caller holds mu.
func (v *Verifier) mark(d store.Doubt) {
	n := markSuspected
	if d.Disputed {
		n = markDisputed
	}
	if _, ok := v.marks[d.ID]; !ok && len(v.marks) >= maxMarks {
		v.skipped.Add(1)
		return
	}
	v.marks[d.ID] = mark{max(v.marks[d.ID].kind, n), d.Since}
}

// unmark removes a job from the stored list on the next Save. The caller holds mu.
func (v *Verifier) unmark(id jobs.ID) {
	// If v.marks is full, the job stays in the stored list, and a restart repeats the check.
	if _, ok := v.marks[id]; ok || len(v.marks) < maxMarks {
		v.marks[id] = mark{kind: markClear}
	}
}

// Save commits the unsaved changes, and sweeps after a new quarantine. After an error, the next call retries.
func (v *Verifier) Save(ctx context.Context) error {
	v.saveMu.Lock()
	defer v.saveMu.Unlock()

	v.mu.Lock()
	unsaved, marks, sweeps := v.unsaved, v.marks, v.sweeps
	d := v.takeChanges()
	v.mu.Unlock()

	err := v.replica.Distrust(ctx, d)
	if err == nil && !d.Empty() {
		err = v.countStored(ctx)
	}
	if err == nil {
		return v.sweep(ctx, sweeps)
	}

	v.mu.Lock()
	defer v.mu.Unlock()
	maps.Copy(v.unsaved, unsaved)
	for id, m := range marks {
		if _, changed := v.marks[id]; !changed {
			v.marks[id] = m
		}
	}
	return fmt.Errorf("save quarantines and pending checks: %w", err)
}

// takeChanges returns and resets the unsaved changes. The caller holds mu.
func (v *Verifier) takeChanges() (d store.Distrust) {
	for s := range v.unsaved {
		if q, kept := v.rows[s]; kept {
			d.Quarantines = append(d.Quarantines, q)
		}
	}
	for id, m := range v.marks {
		if m.kind == markClear {
			d.Cleared = append(d.Cleared, id)
		} else {
			d.Doubts = append(d.Doubts, store.Doubt{ID: id, Disputed: m.kind == markDisputed, Since: m.since})
		}
	}
	v.unsaved, v.marks = map[quarantine.Subject]struct{}{}, map[jobs.ID]mark{}
	return d
}

func (v *Verifier) countStored(ctx context.Context) error {
	n, err := v.replica.CountDoubts(ctx)
	if err != nil {
		return err
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.stored = n
	return nil
}

// Restore loads the saved state. Call it before serving.
func (v *Verifier) Restore(ctx context.Context) error {
	rows, err := v.replica.Quarantines(ctx)
	if err != nil {
		return err
	}
	v.mu.Lock()
	for _, q := range rows {
		v.rows[q.Subject], v.list = q, nil
		if q.Barred && q.Subject == (quarantine.Subject{Worker: v.node, Inside: true}) {
			v.log.Error("this node's own worker is quarantined and computes nothing: check this machine, then run 'workmanager quarantine lift'", "worker", q.Worker, "reason", q.Reason, "since", q.Since)
		}
	}
	v.moreInStore = true
	v.signal()
	v.mu.Unlock()
	return errors.Join(v.countStored(ctx), v.resumeSweep(ctx))
}

// load queues a page of the stored jobs to recompute, skipping jobs already in memory.
func (v *Verifier) load(ctx context.Context) error {
	var page []store.Doubt
	err := v.Save(ctx)
	if err == nil {
		page, err = v.replica.Doubts(ctx, maxDisputes)
	}

	v.mu.Lock()
	defer v.mu.Unlock()
	if err != nil || len(page) == maxDisputes {
		v.moreInStore = true
	}
	for _, d := range slices.Backward(page) { // in reverse, because pop takes the last suspect first
		if _, changed := v.marks[d.ID]; changed || v.byJob[d.ID] != nil {
			continue
		}
		c := &check{reason: suspected, id: d.ID}
		if d.Disputed {
			c.reason = disputed
			v.disputes = append(v.disputes, c)
		} else {
			v.suspects = append(v.suspects, c)
		}
		v.byJob[d.ID] = c
	}
	return err
}

// Quarantined returns nil if w may lease jobs. Otherwise the returned channel is closed when
// any quarantine is lifted.
func (v *Verifier) Quarantined(w jobs.Worker) <-chan struct{} {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.rows[quarantine.SubjectOf(w.Key())].Barred {
		return v.lifted
	}
	return nil
}

func (v *Verifier) QuarantineReason(w jobs.Worker) string {
	v.mu.Lock()
	defer v.mu.Unlock()
	q := v.rows[quarantine.SubjectOf(w.Key())]
	if !q.Barred {
		return ""
	}
	return cmp.Or(q.Reason, "quarantined by "+q.By)
}

// quarantine revokes a worker's leases, rolls its jobs back to progress reported by other workers,
// and queues its recent results for recomputation. change holds the reason.
func (v *Verifier) quarantine(key string, change quarantine.Record) {
	s := quarantine.SubjectOf(key)
	v.mu.Lock()
	if v.rows[s].Barred {
		v.mu.Unlock()
		return
	}
	change.Subject, change.Barred, change.Node, change.Since = s, true, v.node, v.now()
	q := v.rows[s].Next(change)
	v.mu.Unlock()
	_, requeued := v.Merge(q)
	v.log.Error("worker quarantined: neither node leases to it until an operator lifts the quarantine", "worker", s.Worker, "inside", s.Inside, "reason", q.Reason, "job", q.ID, "jobs", requeued)
}

// Merge merges and enforces quarantine rows. It returns the changed rows and the number of requeued jobs.
func (v *Verifier) Merge(rows ...quarantine.Record) (changed []quarantine.Record, requeued int) {
	var quarantined []quarantine.Subject
	v.mu.Lock()
	for _, q := range rows {
		was := v.rows[q.Subject]
		now := quarantine.Merge(was, q)
		if now == was {
			continue
		}
		v.rows[q.Subject], v.list = now, nil
		changed = append(changed, now)
		if store.IsNewQuarantine(was, now) {
			quarantined = append(quarantined, q.Subject)
			v.sweeps.learned++
		}
		if was.Barred && !now.Barred { // treat the worker as new, so that its first reports are checked
			for key := range v.workers {
				if quarantine.SubjectOf(key) == q.Subject {
					v.dropWorker(key)
				}
			}
			close(v.lifted)
			v.lifted = make(chan struct{})
		}
	}

	for len(v.rows) > quarantine.MaxRecords {
		var first quarantine.Record
		for _, q := range v.rows {
			if first.Turn == 0 || first.Outlasts(q) > 0 {
				first = q
			}
		}
		delete(v.rows, first.Subject)
	}
	v.mu.Unlock()

	if len(quarantined) > 0 {
		requeued = v.revoke(quarantined)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, q := range changed { // after revoke, so that Save commits the rows together with the marks
		v.unsaved[q.Subject] = struct{}{}
	}
	v.sweeps.revoked += len(quarantined)
	return changed, requeued
}

// revoke ends the workers' leases, queues their results for recomputation and returns the
// number of requeued jobs.
func (v *Verifier) revoke(subjects []quarantine.Subject) int {
	match := func(key string) bool { return slices.Contains(subjects, quarantine.SubjectOf(key)) }
	return v.host.Revoke(match, func() {
		v.mu.Lock()
		defer v.mu.Unlock()
		v.queueResultsOf(match, v.lastQuarantine())
	})
}

func (v *Verifier) Quarantines() ([]quarantine.Record, quarantine.Sum) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.list == nil {
		v.list = slices.AppendSeq(make([]quarantine.Record, 0, len(v.rows)), maps.Values(v.rows))
		slices.SortFunc(v.list, func(a, b quarantine.Record) int { return a.Subject.Compare(b.Subject) })
		v.sum = quarantine.SumOf(v.list)
	}
	return v.list, v.sum
}

// TakeQuarantines merges, enforces and commits the peer's rows. See sync.Quarantiner.
func (v *Verifier) TakeQuarantines(ctx context.Context, rows []quarantine.Record) error {
	changed, requeued := v.Merge(rows...)
	for _, c := range changed {
		if c.Barred {
			v.log.Warn("worker quarantined by the peer: it gets no more leases here", "worker", c.Worker, "inside", c.Inside, "by", c.By, "at", c.Node, "reason", c.Reason, "jobs", requeued)
		} else {
			v.log.Info("quarantine lifted at the peer", "worker", c.Worker, "inside", c.Inside, "by", c.By, "at", c.Node)
		}
	}
	return v.Save(ctx)
}

// QuarantineList returns all rows, active quarantines first, and whether the peer has the same
// rows. See server.Quarantine.
func (v *Verifier) QuarantineList(ctx context.Context) (api.QuarantineList, error) {
	rows, _ := v.Quarantines()
	rows = slices.Clone(rows)
	slices.SortStableFunc(rows, func(a, b quarantine.Record) int {
		switch {
		case a.Barred != b.Barred && a.Barred:
			return -1
		case a.Barred != b.Barred:
			return 1
		}
		return b.Since.Compare(a.Since)
	})

	out := api.QuarantineList{Quarantines: make([]api.Quarantine, 0, len(rows)), Replicated: true}
	for _, r := range rows {
		out.Quarantines = append(out.Quarantines, quarantineStatus(r))
	}

	if v.peer.Paired() {
		ctx, cancel := context.WithTimeout(ctx, shareTimeout)
		defer cancel()
		same, err := v.peer.ShareQuarantines(ctx)
		out.Replicated = same && err == nil
	}

	return out, nil
}

// OrderQuarantine adds or lifts the quarantine of all remote workers with the given name, and of
// the built-in worker of the node with that name. See server.Quarantine.
func (v *Verifier) OrderQuarantine(ctx context.Context, do, worker, by, reason string) error {
	if err := quarantine.CheckWorker("query", worker); err != nil {
		return err
	}

	barred := do == api.QuarantineAdd
	subjects := []quarantine.Subject{{Worker: worker}}
	if !barred || worker == v.node || worker == v.peer.Peer().Node {
		subjects = append(subjects, quarantine.Subject{Worker: worker, Inside: true})
	}
	if reason == "" {
		reason = "ordered by an operator"
	}

	var rows []quarantine.Record
	v.mu.Lock()
	for _, s := range subjects {
		if was := v.rows[s]; was.Barred != barred {
			rows = append(rows, was.Next(quarantine.Record{Subject: s, Barred: barred, Since: v.now(), Node: v.node, By: by, Reason: reason}))
		}
	}
	v.mu.Unlock()

	switch {
	case len(rows) == 0 && barred:
		return nil // already quarantined: the first reason is kept
	case len(rows) == 0:
		return jobs.Errorf(jobs.CodeNotFound, "worker %s is not quarantined", worker)
	}

	requeued, err := v.commitAndMerge(ctx, rows)
	if err != nil {
		return err
	}
	if err := v.Save(ctx); err != nil {
		v.log.Warn("cannot discard the progress of quarantined workers; will retry", "err", err)
	}

	if barred {
		v.log.Warn("worker quarantined by an operator: it gets no more leases from either node", "worker", worker, "by", by, "reason", reason, "jobs", requeued)
	} else {
		v.log.Warn("quarantine lifted by an operator: the worker gets leases again, and its first reports are checked", "worker", worker, "by", by, "reason", reason)
	}
	return nil
}

// commitAndMerge commits the rows of one order before it enforces them, so that an error changes nothing.
func (v *Verifier) commitAndMerge(ctx context.Context, rows []quarantine.Record) (requeued int, err error) {
	v.saveMu.Lock()
	defer v.saveMu.Unlock()

	d := store.Distrust{Quarantines: rows}
	if rows[0].Barred {
		match := func(key string) bool {
			return slices.ContainsFunc(rows, func(q quarantine.Record) bool { return q.Subject == quarantine.SubjectOf(key) })
		}
		v.mu.Lock()
		d.Doubts = v.doubtsAbout(match, rows[0].Since)
		v.mu.Unlock()
	}
	if err := v.replica.Distrust(ctx, d); err != nil {
		return 0, err
	}
	_, requeued = v.Merge(rows...)
	return requeued, nil
}

func quarantineStatus(q quarantine.Record) api.Quarantine {
	s := api.Quarantine{
		Worker: q.Worker, Inside: q.Inside, State: api.StateQuarantined, Reason: q.Reason, At: q.Since.UTC(), Node: q.Node, By: q.By,
		Done: q.Done, Said: q.Said.String(), Right: q.Right.String(),
	}
	if !q.Barred {
		s.State = api.StateLifted
	}
	if q.ID != (jobs.ID{}) {
		s.ID = q.ID.String()
	}
	return s
}

func (v *Verifier) Status() api.AuditStatus {
	rows, _ := v.Quarantines()
	v.mu.Lock()
	defer v.mu.Unlock()
	st := api.AuditStatus{
		Rate: v.rate, Checked: v.checked.Load(), Wrong: v.wrong.Load(), Settled: v.settled.Load(), Skipped: v.skipped.Load(),
		Disputed: len(v.disputes), Doubted: max(v.stored-len(v.disputes), len(v.suspects)), Samples: len(v.samples), Running: v.running.Load(),
		Quarantined: []api.Quarantine{}, Alarms: []api.Alarm{},
	}

	for _, q := range rows {
		if q.Barred {
			st.Quarantined = append(st.Quarantined, quarantineStatus(q))
		}
	}
	slices.SortStableFunc(st.Quarantined, func(a, b api.Quarantine) int { return b.At.Compare(a.At) })
	st.Quarantined = st.Quarantined[:min(len(st.Quarantined), maxListedQuarantines)]

	for _, b := range slices.Backward(v.alarms) {
		st.Alarms = append(st.Alarms, api.Alarm{ID: b.job.String(), What: b.text, At: b.at.UTC()})
	}
	return st
}
