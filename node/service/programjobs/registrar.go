package programjobs

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/node/service/commit"
)

// submitFunc is Dispatcher.Submit.
type submitFunc func(ctx context.Context, batch []jobs.TaskSpec, ack jobs.Ack) ([]jobs.Outcome, error)

// Registrar changes the registered programs, the pauses, the limits and the logouts. Each is stored and
// replicated as a job row. A Registrar is safe for concurrent use.
type Registrar struct {
	catalog  *Catalog
	submit   submitFunc
	registry *store.Registry
	jobTable *store.JobTable
	commit   *commit.Committer
	onPause  func(context.Context) error
	now      func() time.Time

	changeMu sync.Mutex // serializes AddProgram, SetPause and SetLimit

	logoutLock chan struct{} // holds a value to serialize AddLogout, which must not delay an operator's changes
	logouts    atomic.Pointer[logoutTable]
}

func newRegistrar(cfg *Config, catalog *Catalog, submit submitFunc) *Registrar {
	return &Registrar{
		catalog:  catalog,
		submit:   submit,
		registry: cfg.Store.Registry,
		jobTable: cfg.Store.JobTable,
		commit:   cfg.Commit,
		onPause:  cfg.OnPause,
		now:      cfg.Now,

		logoutLock: make(chan struct{}, 1),
	}
}

// withdraw cancels the rows of programs, pauses, limits, logouts or schedules. It returns the durability of the last
// cancellation.
func (r *Registrar) withdraw(ctx context.Context, ids []jobs.ID) (jobs.Durability, error) {
	var facts []store.Fact
	for _, id := range ids {
		facts = append(facts, store.Fact{ID: id, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Cancel(at()) }})
	}
	out, err := r.commit.Write(ctx, ids, jobs.AckDefault, func() (out []jobs.Outcome, err error) {
		effects, err := r.jobTable.Record(ctx, facts)
		for _, e := range effects {
			out = append(out, jobs.Outcome{Job: e.Job, LSeq: e.LSeq})
		}
		return out, err
	})
	if err != nil {
		return jobs.Durability{}, err
	}
	return out[len(out)-1].Durability, nil
}
