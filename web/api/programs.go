package api

import "time"

// Registration is the body of PUT /v1/programs/{kind}.
type Registration struct {
	Command []string  `json:"command"`         // the first word is one of Files, or a program that workers have
	Files   []JobFile `json:"files,omitempty"` // uploaded before
	Needs
	Expect float64 `json:"expect,omitempty"` // seconds of a run, until one has ended
}

// Program is one registered version of a program. Clients do not see its command, its files
// and who added it.
type Program struct {
	Kind    string    `json:"kind"` // NAME@VERSION
	Name    string    `json:"name"`
	Version string    `json:"version"`
	Default bool      `json:"default"` // jobs get it that name no version
	Command []string  `json:"command,omitempty"`
	Files   []JobFile `json:"files,omitempty"`
	Bytes   int64     `json:"bytes"` // of all files
	Needs
	Expect  float64   `json:"expect,omitempty"`
	AddedAt time.Time `json:"added_at"`
	AddedBy string    `json:"added_by,omitempty"`
}

// ProgramList is registered versions, the oldest first.
type ProgramList struct {
	Programs []Program `json:"programs"`
}

// ValueAlarms returns the Alarms that are about the values of hash jobs.
func (s *Status) ValueAlarms() int64 { return s.Alarms - int64(len(s.ProgramConflicts)) }
