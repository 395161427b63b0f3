package api

import (
	"cmp"
	"encoding/json"
	"time"
)

// ScheduleSpec is the body of PUT /v1/schedules/{name}: when to submit a job, and the job.
type ScheduleSpec struct {
	Cron    string `json:"cron"`               // five fields, such as "30 2 * * *"
	Zone    string `json:"zone,omitempty"`     // an IANA name, such as "Europe/Berlin"; defaults to UTC
	CatchUp string `json:"catch_up,omitempty"` // how late a missed scheduled time (slot) may still run; defaults to "24h"
	Overlap bool   `json:"overlap,omitempty"`  // a job does not wait for the previous slot's job

	// The remaining fields are as in SubmitJob. An omitted option gets the kind's default, and a negative Timeout means none.
	Kind       string   `json:"kind"`
	Data       []byte   `json:"data,omitempty"` // the input, at most 4 KiB
	Args       []string `json:"args,omitempty"`
	Label      string   `json:"label,omitempty"`
	Priority   int      `json:"priority,omitempty"`
	Retries    *int     `json:"retries,omitempty"`
	Timeout    float64  `json:"timeout,omitempty"`
	MaxBackoff string   `json:"max_backoff,omitempty"`
}

// Schedule is a stored cron entry.
type Schedule struct {
	Name  string `json:"name"`
	Owner string `json:"owner,omitempty"`
	ScheduleSpec
	Next      []time.Time `json:"next"` // the next three slots, with the offset of Zone
	ChangedAt time.Time   `json:"changed_at"`
	Error     string      `json:"error,omitempty"` // why the latest slot has no job at this node

	Last      *ScheduleSlot `json:"last,omitempty"`       // the newest slot whose job is stored
	LastEnded *ScheduleSlot `json:"last_ended,omitempty"` // the newest slot whose job has ended, if Last's has not
	Warnings  []string      `json:"warnings,omitempty"`   // likely mistakes in Cron and Zone; only in the response to PUT
}

// scheduleFields is a Schedule without its methods.
type scheduleFields Schedule

// scheduleJSON is a Schedule in which an omitted timeout differs from 0. Its Timeout hides the embedded one.
type scheduleJSON struct {
	*scheduleFields
	Timeout *float64 `json:"timeout,omitempty"`
}

// MarshalJSON encodes a negative Timeout as 0, which in the API means none.
func (s Schedule) MarshalJSON() ([]byte, error) {
	if s.Timeout < 0 {
		return json.Marshal(scheduleJSON{(*scheduleFields)(&s), new(0.0)})
	}
	return json.Marshal(scheduleFields(s))
}

// UnmarshalJSON decodes a timeout of 0 as -1, so that the ScheduleSpec can be set again without a change.
func (s *Schedule) UnmarshalJSON(text []byte) error {
	decoded := scheduleJSON{scheduleFields: (*scheduleFields)(s)}
	if err := json.Unmarshal(text, &decoded); err != nil || decoded.Timeout == nil {
		return err
	}
	s.Timeout = cmp.Or(*decoded.Timeout, -1)
	return nil
}

// ScheduleSlot is a scheduled time, and the outcome of its job.
type ScheduleSlot struct {
	Slot string `json:"slot"` // the local time and the zone, such as "2026-12-29T02:30 Europe/Berlin"
	Job  string `json:"job"`  // the job's ID
	// Outcome is queued, held, retrying, snoozed, running, completed, failed, cancelled or replaced. A job is replaced
	// (cancelled) if it is still waiting for an earlier job when the next slot comes.
	Outcome string    `json:"outcome"`
	At      time.Time `json:"at"`              // when the job ended, or else when it was submitted
	Error   string    `json:"error,omitempty"` // why the job failed, or is retrying
}

// FailingSchedule names a schedule that has an Error, or whose most recently ended job failed or was replaced.
// Both fields are empty if the caller may not see the schedule.
type FailingSchedule struct {
	Owner string `json:"owner,omitempty"`
	Name  string `json:"name,omitempty"`
}

// ScheduleList is the response to GET /v1/schedules, sorted by owner and name.
type ScheduleList struct {
	Schedules []Schedule `json:"schedules"`
}
