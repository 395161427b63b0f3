package programjobs

import (
	"cmp"
	"context"
	"crypto/rand"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/cron"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
)

// upcomingSlotCount is the number of upcoming slots (scheduled times) in a schedule's status.
const upcomingSlotCount = 3

// Cron stores schedules and submits their jobs. It implements server.Cron, and is safe for concurrent use.
type Cron struct {
	catalog  *Catalog
	blobs    *Blobs
	submit   submitFunc
	withdraw withdrawFunc

	registry  *store.Registry
	jobTable  *store.JobTable
	taskTable *store.TaskTable
	replica   *store.Replica
	pair      *peersync.Engine

	isRevoked func(client string) bool // may be nil
	cluster   string
	retention time.Duration
	now       func() time.Time
	log       *slog.Logger

	changeMu sync.Mutex // serializes Set and Remove

	tableMu sync.Mutex // guards table, also while the database is read
	table   *cronTable

	failing atomic.Pointer[[]cron.Schedule] // see Failing

	startedAt   time.Time // when this node started; see errAwaitingCopy
	outOfSyncAt time.Time // when step last saw the nodes out of sync
	horizon     time.Time // see advanceHorizon
}

// withdrawFunc is Registrar.withdraw.
type withdrawFunc func(ctx context.Context, ids []jobs.ID) (jobs.Durability, error)

func newCron(cfg *Config, catalog *Catalog, blobs *Blobs, submit submitFunc, withdraw withdrawFunc) *Cron {
	return &Cron{
		catalog:     catalog,
		blobs:       blobs,
		submit:      submit,
		withdraw:    withdraw,
		registry:    cfg.Store.Registry,
		jobTable:    cfg.Store.JobTable,
		taskTable:   cfg.Store.TaskTable,
		replica:     cfg.Store.Replica,
		pair:        cfg.Commit.Pair,
		isRevoked:   cfg.IsRevoked,
		cluster:     cfg.Cluster,
		retention:   cfg.Retention,
		now:         cfg.Now,
		log:         cfg.Log,
		table:       new(cronTable),
		startedAt:   cfg.Now(),
		outOfSyncAt: cfg.Now(),
	}
}

// cronTable is the decoded rows of all schedules. It is replaced, never changed.
type cronTable struct {
	version    int64 // version of the store's registry when the table was read
	rows       map[jobs.ID]*cronEntry
	newest     map[cronName]*cronEntry
	active     []*cronEntry // the newest versions other than removals, by owner and name
	removals   []*cronEntry // the newest versions that are removals, oldest first
	superseded []*cronEntry // all other versions, oldest first

	earlier map[cronName][]*cronEntry // the superseded versions since the latest removal, oldest first
	counts  map[string]int64          // number of active schedules, by owner
}

type cronName struct{ owner, name string }

func (e *cronEntry) key() cronName { return cronName{e.Owner, e.Name} }

// load returns the current table, which it rereads only if the registry has changed.
func (c *Cron) load(ctx context.Context) (*cronTable, error) {
	c.tableMu.Lock()
	defer c.tableMu.Unlock()
	version := c.registry.RegistryVersion()
	if version == c.table.version {
		return c.table, nil
	}

	actions, err := c.registry.CronRows(ctx)
	if err != nil {
		return nil, err
	}

	rows := map[jobs.ID]*cronEntry{}
	for id, action := range actions {
		if known := c.table.rows[id]; known != nil {
			rows[id] = known
			continue
		}

		s, err := cron.Decode(id, action)
		if err != nil {
			c.log.Error("cannot read a stored schedule; set it again", "row", id, "err", err)
			continue
		}
		rows[id] = newCronEntry(s)
	}

	c.table = newCronTable(version, rows)
	byClient := maps.Clone(c.table.counts)
	delete(byClient, "") // the per-client limit does not apply to jobs without an owner
	c.jobTable.SetScheduleCounts(byClient)
	return c.table, nil
}

// HasSchedules reports whether any owner has a schedule.
func (c *Cron) HasSchedules(ctx context.Context) (bool, error) {
	t, err := c.load(ctx)
	return err == nil && len(t.active) > 0, err
}

func newCronTable(version int64, rows map[jobs.ID]*cronEntry) *cronTable {
	t := &cronTable{
		version: version,
		rows:    rows,
		newest:  map[cronName]*cronEntry{},
		earlier: map[cronName][]*cronEntry{},
		counts:  map[string]int64{},
	}

	oldestFirst := slices.SortedFunc(maps.Values(rows), func(a, b *cronEntry) int { return a.Compare(&b.Schedule) })
	for _, e := range oldestFirst {
		if e.IsRemoved {
			delete(t.earlier, e.key())
		} else if previous := t.find(e.Owner, e.Name); previous != nil {
			t.earlier[e.key()] = append(t.earlier[e.key()], previous)
		}
		t.newest[e.key()] = e
	}

	for _, e := range oldestFirst {
		switch {
		case t.newest[e.key()] != e:
			t.superseded = append(t.superseded, e)
		case e.IsRemoved:
			t.removals = append(t.removals, e)
		default:
			t.active = append(t.active, e)
			t.counts[e.Owner]++
		}
	}

	slices.SortFunc(t.active, func(a, b *cronEntry) int {
		return cmp.Or(strings.Compare(a.Owner, b.Owner), strings.Compare(a.Name, b.Name))
	})
	return t
}

// find returns a schedule, or nil if there is none or it was removed.
func (t *cronTable) find(owner, name string) *cronEntry {
	if e := t.newest[cronName{owner, name}]; e != nil && !e.IsRemoved {
		return e
	}
	return nil
}

// checkQuota returns an error if an owner may not add a schedule.
func (t *cronTable) checkQuota(owner string) error {
	ownerCount := int(t.counts[owner])
	if cron.MaxSchedules.Allows(owner, ownerCount+1, len(t.active)+1) {
		return nil
	}
	return jobs.Errorf(jobs.CodeConflict, "cannot add a schedule: the owner has %d of at most %d, and all owners have %d of at most %d; remove some, or let one job submit the others",
		ownerCount, cron.MaxSchedules.Share(owner), len(t.active), cron.MaxSchedules)
}

// missingError returns the error for a schedule that this node lacks.
func (c *Cron) missingError(name string) error {
	if err := c.pair.Behind(); err != nil {
		return err
	}
	return jobs.Errorf(jobs.CodeNotFound, "no schedule is named %s", name)
}

// List returns the schedules of an owner, or of all owners for "".
func (c *Cron) List(ctx context.Context, owner string) ([]cron.Status, error) {
	table, err := c.load(ctx)
	if err != nil {
		return nil, err
	}

	var list []cron.Status
	for _, e := range table.active {
		if owner != "" && e.Owner != owner {
			continue
		}
		s, err := c.status(ctx, e)
		if err != nil {
			return nil, err
		}
		list = append(list, s)
	}

	return list, nil
}

// Get returns one schedule.
func (c *Cron) Get(ctx context.Context, owner, name string) (cron.Status, error) {
	e, err := c.lookup(ctx, owner, name)
	if err != nil {
		return cron.Status{}, err
	}
	return c.status(ctx, e)
}

func (c *Cron) lookup(ctx context.Context, owner, name string) (*cronEntry, error) {
	table, err := c.load(ctx)
	if err != nil {
		return nil, err
	}
	e := table.find(owner, name)
	if e == nil {
		return nil, c.missingError(name)
	}
	return e, nil
}

// Run submits a schedule's job now, in addition to its slots. key is the owner's idempotency key, or "".
func (c *Cron) Run(ctx context.Context, owner, name, key string) (jobs.Outcome, error) {
	if err := c.pair.Behind(); err != nil { // the peer may have changed or removed the schedule
		return jobs.Outcome{}, err
	}

	e, err := c.lookup(ctx, owner, name)
	if err != nil {
		return jobs.Outcome{}, err
	}
	id, err := c.newJobID(owner, key)
	if err != nil {
		return jobs.Outcome{}, err
	}

	spec := e.ManualJob(id)
	err = c.prepareJob(ctx, &spec, e.Input)
	if spec.Input != nil {
		defer spec.Input.Release()
	}
	if err != nil {
		return jobs.Outcome{}, err
	}

	out, err := c.submit(ctx, []jobs.TaskSpec{spec}, jobs.AckDefault)
	if err != nil {
		return jobs.Outcome{}, err
	}
	return out[0], out[0].Err
}

func (c *Cron) newJobID(owner, key string) (jobs.ID, error) {
	if key != "" {
		return jobs.KeyID(c.cluster, owner, key), nil
	}
	return jobs.NewID(c.now(), rand.Reader)
}

// Set creates or replaces a schedule. A slot that is already due still fires with the earlier version; see latestSlot.
func (c *Cron) Set(ctx context.Context, owner, name string, spec cron.Spec) (status cron.Status, d jobs.Durability, err error) {
	s := cron.Schedule{Owner: owner, Name: name, Spec: spec}
	if err := c.check(ctx, &s); err != nil {
		return status, d, err
	}

	c.changeMu.Lock()
	defer c.changeMu.Unlock()
	known, err := c.readVersions(ctx, owner, name)
	if err != nil {
		return status, d, err
	}

	old := known.newest()
	if isNewExpression := !isActive(old) || old.Cron != spec.Cron; isNewExpression {
		if err := cron.CheckWeekdays(spec.Cron); err != nil {
			return status, d, err
		}
	}

	switch {
	case !isActive(old):
		if err := c.checkCanAdd(ctx, known.table, owner); err != nil {
			return status, d, err
		}
	case old.Equal(spec) && known.isSameOnBothNodes():
		d, err = c.submitRow(ctx, old) // writes nothing, and reports the row's durability
		if err == nil {
			status, err = c.status(ctx, known.table.find(owner, name))
		}
		return status, d, err
	case old.Equal(spec): // only a new version is sure to be in effect at both nodes
		s.ChangedAt = old.ChangedAt
	}

	d, err = c.addVersion(ctx, &s, old)
	if err == nil {
		status, err = c.status(ctx, newCronEntry(s))
	}
	return status, d, err
}

// checkCanAdd returns an error if an owner may not add a schedule. A schedule counts against both the quota of schedules
// and the owner's limit on open jobs.
func (c *Cron) checkCanAdd(ctx context.Context, table *cronTable, owner string) error {
	if err := table.checkQuota(owner); err != nil {
		return err
	}
	return c.jobTable.CheckOpenJobs(ctx, owner)
}

// check returns an error if a schedule, or the job that it would submit now, is invalid.
func (c *Cron) check(ctx context.Context, s *cron.Schedule) error {
	if err := cron.CheckName("path", s.Name); err != nil {
		return err
	}

	calendar, err := cron.Parse(s.Cron, s.Zone)
	if err != nil {
		return err
	}

	spec := s.Job(c.cluster, calendar.Next(c.now()))
	if err := spec.Check(); err != nil {
		return err
	}

	err = c.catalog.Allows(ctx, &spec)
	if jobs.CodeOf(err) == jobs.CodeInvalid && c.pair.Behind() != nil {
		return nil // the peer may have registered the program; each slot is checked again
	}
	return err
}

// Remove removes a schedule. The jobs that it has submitted stay.
func (c *Cron) Remove(ctx context.Context, owner, name string) (jobs.Durability, error) {
	c.changeMu.Lock()
	defer c.changeMu.Unlock()
	known, err := c.readVersions(ctx, owner, name)
	if err != nil {
		return jobs.Durability{}, err
	}

	old := known.newest()
	if !isActive(old) && !isActive(known.local) {
		if known.peerErr == nil {
			return jobs.Durability{}, c.missingError(name)
		}
		// The peer may have the schedule, so store the removal. Refuse if the number of stored removals is at its
		// limit, because prune would then drop the oldest one.
		if len(known.table.removals) >= int(cron.MaxSchedules) {
			return jobs.Durability{}, known.peerErr
		}
	}

	return c.addVersion(ctx, &cron.Schedule{Owner: owner, Name: name, IsRemoved: true}, old)
}

// addVersion stores s as the successor of old, which may be nil. The next call of step cancels the older versions.
func (c *Cron) addVersion(ctx context.Context, s, old *cron.Schedule) (_ jobs.Durability, err error) {
	now := c.now()
	s.ID, err = jobs.NewID(now, rand.Reader)
	if err != nil {
		return jobs.Durability{}, err
	}
	if s.ChangedAt.IsZero() {
		s.ChangedAt = now.UTC().Truncate(time.Microsecond)
	}

	// Both nodes take the version from whichever of their clocks is ahead, so that the later of two changes wins even
	// if they were made during a partition.
	s.Version = now.Add(max(c.pair.Skew(), 0)).UnixMicro()
	if old != nil {
		s.Version = max(s.Version, old.Version+1)
	}

	d, err := c.submitRow(ctx, s)
	_, _ = c.load(ctx) // updates the owner's count of open jobs; if it fails, the next step does so
	return d, err
}

func (c *Cron) submitRow(ctx context.Context, s *cron.Schedule) (jobs.Durability, error) {
	out, err := c.submit(ctx, []jobs.TaskSpec{s.Row()}, jobs.AckDefault)
	if err != nil {
		return jobs.Durability{}, err
	}
	return out[0].Durability, out[0].Err
}
