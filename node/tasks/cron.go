package tasks

import (
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/cron"
)

// nextSlots is the number of coming slots in a schedule's status.
const nextSlots = 3

// Cron stores schedules and submits their jobs. It implements web.Scheduler, and is safe for concurrent use.
type Cron struct {
	tasks *Tasks

	changeMu sync.Mutex // serializes Set and Remove

	tableMu sync.Mutex // guards table, also while the database is read
	table   *cronTable

	apartAt time.Time // when step last saw the nodes out of sync
}

// Cron returns the node's schedules.
func (t *Tasks) Cron() *Cron { return t.cron }

// cronTable is the decoded rows of all schedules. It is replaced, never changed.
type cronTable struct {
	version    int64 // of the store's registry
	rows       map[jobs.ID]*cronEntry
	newest     map[cronName]*cronEntry
	active     []*cronEntry // the newest versions other than removals, by owner and name
	removals   []*cronEntry // the other newest versions, oldest first
	superseded []jobs.ID
}

type cronName struct{ owner, name string }

// load returns the current table, which it rereads only if the registry has changed.
func (c *Cron) load(ctx context.Context) (*cronTable, error) {
	c.tableMu.Lock()
	defer c.tableMu.Unlock()
	cfg := &c.tasks.cfg
	version := cfg.Store.RegistryVersion()
	if version == c.table.version {
		return c.table, nil
	}
	actions, err := cfg.Store.CronRows(ctx)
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
			cfg.Log.Error("cannot read a stored schedule; set it again", "row", id, "err", err)
			continue
		}
		rows[id] = newCronEntry(s)
	}
	c.table = newCronTable(version, rows)
	return c.table, nil
}

func newCronTable(version int64, rows map[jobs.ID]*cronEntry) *cronTable {
	t := &cronTable{version: version, rows: rows, newest: map[cronName]*cronEntry{}}
	oldestFirst := slices.SortedFunc(maps.Values(rows), func(a, b *cronEntry) int { return a.Compare(&b.Schedule) })
	for _, e := range oldestFirst {
		t.newest[cronName{e.Owner, e.Name}] = e
	}
	for _, e := range oldestFirst {
		switch {
		case t.newest[cronName{e.Owner, e.Name}] != e:
			t.superseded = append(t.superseded, e.ID)
		case e.IsRemoved:
			t.removals = append(t.removals, e)
		default:
			t.active = append(t.active, e)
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
	own := 0
	for _, e := range t.active {
		if e.Owner == owner {
			own++
		}
	}
	if cron.MaxSchedules.Allows(owner, own+1, len(t.active)+1) {
		return nil
	}
	return jobs.Errorf(jobs.CodeConflict, "cannot add a schedule: the owner has %d of at most %d, and all owners have %d of at most %d; remove some, or let one job submit the others",
		own, cron.MaxSchedules.Share(owner), len(t.active), cron.MaxSchedules)
}

func errNoSchedule(name string) error {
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
		if owner == "" || e.Owner == owner {
			list = append(list, e.status(c.tasks.cfg.Now()))
		}
	}
	return list, nil
}

// Get returns one schedule.
func (c *Cron) Get(ctx context.Context, owner, name string) (cron.Status, error) {
	table, err := c.load(ctx)
	if err != nil {
		return cron.Status{}, err
	}
	e := table.find(owner, name)
	if e == nil {
		return cron.Status{}, errNoSchedule(name)
	}
	return e.status(c.tasks.cfg.Now()), nil
}

// Set creates or replaces a schedule. An equal spec changes nothing, so a missed slot still runs.
func (c *Cron) Set(ctx context.Context, owner, name string, spec cron.Spec) (status cron.Status, d jobs.Durability, err error) {
	s := cron.Schedule{Owner: owner, Name: name, Spec: spec}
	if err := c.check(ctx, &s); err != nil {
		return status, d, err
	}
	c.changeMu.Lock()
	defer c.changeMu.Unlock()
	table, err := c.load(ctx)
	if err != nil {
		return status, d, err
	}
	old := table.find(owner, name)
	if old == nil {
		if err := table.checkQuota(owner); err != nil {
			return status, d, err
		}
	} else if old.Equal(spec) {
		d, err = c.submitRow(ctx, &old.Schedule) // waits for the peer, which may still lack the row
		return old.status(c.tasks.cfg.Now()), d, err
	}
	d, err = c.addVersion(ctx, table, &s)
	return newCronEntry(s).status(c.tasks.cfg.Now()), d, err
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
	o := s.Job(c.tasks.cfg.Cluster, calendar.Next(c.tasks.cfg.Now()))
	if _, _, err := o.Job(); err != nil {
		return err
	}
	return c.tasks.Allows(ctx, &o)
}

// Remove removes a schedule. The jobs that it has submitted stay.
func (c *Cron) Remove(ctx context.Context, owner, name string) (jobs.Durability, error) {
	c.changeMu.Lock()
	defer c.changeMu.Unlock()
	table, err := c.load(ctx)
	if err != nil {
		return jobs.Durability{}, err
	}
	old := table.find(owner, name)
	if old == nil {
		return jobs.Durability{}, errNoSchedule(name)
	}
	d, err := c.addVersion(ctx, table, &cron.Schedule{Owner: owner, Name: name, IsRemoved: true})
	if code := jobs.CodeOf(err); code == jobs.CodeBusy || code == jobs.CodeDiskFull {
		// A full node takes no new row, but must be able to stop a schedule.
		return c.tasks.withdraw(ctx, append([]jobs.ID{old.ID}, table.superseded...))
	}
	return d, err
}

// addVersion stores s as the newest version of its schedule. The next step cancels the older ones.
func (c *Cron) addVersion(ctx context.Context, table *cronTable, s *cron.Schedule) (_ jobs.Durability, err error) {
	now := c.tasks.cfg.Now()
	s.ID, err = jobs.NewID(now, rand.Reader)
	if err != nil {
		return jobs.Durability{}, err
	}
	s.ChangedAt = now.UTC().Truncate(time.Microsecond)
	s.Version = now.UnixMicro()
	if old := table.newest[cronName{s.Owner, s.Name}]; old != nil {
		s.Version = max(s.Version, old.Version+1)
	}
	return c.submitRow(ctx, s)
}

func (c *Cron) submitRow(ctx context.Context, s *cron.Schedule) (jobs.Durability, error) {
	out, err := c.tasks.Submit(ctx, []jobs.Order{s.Row()}, jobs.AckDefault)
	if err != nil {
		return jobs.Durability{}, err
	}
	return out[0].Durability, out[0].Err
}
