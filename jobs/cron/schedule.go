package cron

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/lazyregexp"
)

const (
	// MaxSchedules bounds the schedules of all owners.
	MaxSchedules jobs.Quota = 1000
	// MaxInputBytes bounds the input of a schedule's jobs, and MaxArgsBytes their arguments.
	MaxInputBytes = 4 << 10
	MaxArgsBytes  = 4 << 10
	// DefaultCatchUp is the default of Spec.CatchUp.
	DefaultCatchUp = 24 * time.Hour
	// MinCatchUp is how late any slot may still run, however low Spec.CatchUp is: no node submits a job exactly on time.
	MinCatchUp = time.Minute
)

// Spec is what a user sets: when to submit a job, and the job.
type Spec struct {
	Cron    string        `json:"cron,omitempty"`
	Zone    string        `json:"zone,omitempty"`
	CatchUp time.Duration `json:"catch_up,omitempty"` // how late a missed slot still runs
	Overlap bool          `json:"overlap,omitempty"`  // the jobs are not put in a group, so they may run concurrently

	Kind       string        `json:"kind,omitempty"`
	Input      []byte        `json:"input,omitempty"`
	Args       []jobs.Arg    `json:"args,omitempty"`
	Label      string        `json:"label,omitempty"`
	Priority   int           `json:"priority,omitempty"`
	Retries    int           `json:"retries,omitempty"`
	Timeout    time.Duration `json:"timeout,omitempty"`
	MaxBackoff time.Duration `json:"max_backoff,omitempty"`

	// OmitsRetries means that the kind's default replaces Retries, which is then jobs.DefaultRetries.
	// A schedule stored up to 0.17.0 lacks it, and so keeps its Retries.
	OmitsRetries bool `json:"omits_retries,omitempty"`
	// HasNoTimeout means that a Timeout of 0 was given, which the kind's default does not replace.
	HasNoTimeout bool `json:"no_timeout,omitempty"`
}

// Equal reports whether two specs have the same encoding.
func (s Spec) Equal(other Spec) bool { return bytes.Equal(encode(s), encode(other)) }

// Schedule is one version of an owner's named Spec. Each version is stored as a hidden job of the kind
// jobs.CronKind, and so is replicated like a job. A removal is a version too, so that it wins over an
// earlier change that the peer accepted during a partition.
type Schedule struct {
	ID    jobs.ID `json:"-"`
	Owner string  `json:"owner,omitempty"`
	Name  string  `json:"name"`
	Spec
	IsRemoved bool      `json:"removed,omitempty"`
	ChangedAt time.Time `json:"changed_at"` // only slots after this time run
	// Version is the time of the write in microseconds, or higher if needed to exceed the replaced version,
	// which a node with a faster clock may have written.
	Version int64 `json:"version"`
}

// Status is a schedule as a node sees it.
type Status struct {
	Schedule
	Next    []time.Time
	Problem string // why the latest slot has no job, or ""
	// Last is the newest of the jobs that were submitted for slots, and LastEnded is the newest of them that has ended.
	// Each is nil if no such job is stored.
	Last, LastEnded *SlotJob
}

// SlotJob is the job of a slot.
type SlotJob struct {
	Slot string // the slot's local time and zone, as returned by Origin
	jobs.View
}

// IsReplaced reports whether the job was cancelled because it was still waiting at a later slot.
func (j *SlotJob) IsReplaced() bool { return j.Rank == jobs.Cancelled && j.Task.Replaced }

// IsFailing reports whether the latest slot has no job, or the newest job that ended has failed or was replaced.
func (s *Status) IsFailing() bool {
	if s.Problem != "" {
		return true
	}
	if s.LastEnded == nil {
		return false
	}
	return s.LastEnded.Rank == jobs.Failed || s.LastEnded.IsReplaced()
}

var validName = lazyregexp.New(`^[A-Za-z0-9_][A-Za-z0-9._+@:-]{0,99}$`)

// CheckName returns a *jobs.Error unless name is a valid name of a schedule.
func CheckName(where, name string) error {
	if validName.FindStringSubmatch(name) == nil {
		return jobs.Invalid(where, "name", "value_error.str.regex",
			"%q is not 1 to 100 of A-Z a-z 0-9 . _ + @ : - that start with a letter, a digit or _; example: nightly", jobs.Clip(name))
	}
	return nil
}

// Compare orders versions from the oldest to the newest, which is in effect.
func (s *Schedule) Compare(other *Schedule) int {
	return cmp.Or(cmp.Compare(s.Version, other.Version), bytes.Compare(s.ID[:], other.ID[:]))
}

// Backdated corrects a schedule whose ChangedAt is in the future, because a clock was ahead when it was set.
// It returns a successor of s with ChangedAt set to now. The successor has a higher ID, so it replaces s.
// It keeps the Version of s, so any concurrent change or removal of s, which has a higher Version, wins over it.
func (s *Schedule) Backdated(now time.Time, rand io.Reader) (Schedule, error) {
	idMillis := int64(binary.BigEndian.Uint64(s.ID[:8]) >> 16) // an ID begins with 48 bits of Unix milliseconds; see jobs.NewID
	id, err := jobs.NewID(time.UnixMilli(idMillis+1), rand)
	if err != nil {
		return Schedule{}, err
	}
	next := *s
	next.ID = id
	next.ChangedAt = now.UTC().Truncate(time.Microsecond)
	return next, nil
}

// Row returns the submission that stores s.
func (s *Schedule) Row() jobs.TaskSpec {
	action := jobs.Action{Kind: jobs.CronKind, Args: []jobs.Arg{jobs.Arg(encode(s))}}
	return jobs.TaskSpec{ID: s.ID, Needs: jobs.Needs{Arch: jobs.NoArch}, Action: action}
}

func encode(v any) []byte {
	text, _ := json.Marshal(v) // fails only for a time after the year 9999
	return text
}

// Decode is the inverse of Row. It ignores what a later release may add.
func Decode(id jobs.ID, action []byte) (Schedule, error) {
	s := Schedule{ID: id}
	a, err := jobs.DecodeAction(action)
	if err != nil {
		return s, err
	}
	if len(a.Args) == 0 {
		return s, errors.New("decode a schedule: no arguments")
	}
	if err := json.Unmarshal([]byte(a.Args[0]), &s); err != nil {
		return s, fmt.Errorf("decode a schedule: %w", err)
	}
	return s, nil
}

// Job returns the submission of a slot's job, without its input. The job's name is also its idempotency
// key, so both nodes submit the same job. No client's key collides, because those have no spaces.
func (s *Schedule) Job(cluster string, slot Slot) jobs.TaskSpec {
	name := s.SlotPrefix() + slot.Local + " " + s.Zone
	return s.spec(jobs.KeyID(cluster, s.Owner, name), name, jobs.Group{Mode: jobs.Unique, Place: slot.At.UnixMicro()})
}

// SlotPrefix returns the prefix of the names of the slots' jobs.
func (s *Schedule) SlotPrefix() string { return "cron " + s.Name + " " }

// ManualJob returns the submission of a job that belongs to no slot, without its input. Unless jobs may overlap, it
// runs in order with the slots' jobs, in their group, but neither replaces a waiting job nor is replaced by a later one.
func (s *Schedule) ManualJob(id jobs.ID) jobs.TaskSpec {
	return s.spec(id, "schedule run "+s.Name, jobs.Group{Mode: jobs.Ordered})
}

// spec returns the submission of one of the schedule's jobs. Unless s.Overlap is set, the job joins the schedule's
// group; g.Mode and g.Place then give its mode and its position there.
func (s *Schedule) spec(id jobs.ID, name string, g jobs.Group) jobs.TaskSpec {
	spec := jobs.TaskSpec{
		ID: id, Owner: s.Owner, Name: name, Tags: jobs.Tags{Label: s.Label},
		Priority: s.Priority, Retries: s.Retries, Needs: jobs.Needs{Timeout: s.Timeout}, MaxBackoff: s.MaxBackoff,
		OmitsRetries: s.OmitsRetries, OmitsTimeout: s.Timeout == 0 && !s.HasNoTimeout,
		Action: jobs.Action{Kind: s.Kind, Args: s.Args},
	}
	if !s.Overlap {
		g.Key = "cron:" + s.Name
		spec.Group = g
	}
	return spec
}

// Origin returns the schedule and the slot, with its zone, that made a job with the given name.
func Origin(cluster string, j jobs.Job, name string) (schedule, slot string, ok bool) {
	rest, ok := strings.CutPrefix(name, "cron ")
	if !ok || j.ID != jobs.KeyID(cluster, j.Owner, name) {
		return "", "", false
	}
	return strings.Cut(rest, " ")
}
