// Package handlerwire is the protocol between a worker and its handler processes.
//
// A frame is one line of JSON, followed by a raw body whose size is in the JSON field "bytes". Both sides ignore
// unknown fields, and skip frames of unknown types. The manual's protocol.md describes the exchange.
package handlerwire

import (
	"errors"

	"workmanager/jobs"
)

const (
	// Variable names the environment variable with the descriptor of a handler process's socket.
	Variable = "WORKMANAGER_HANDLER_FD"
	// Protocol is the version in a Hello.
	Protocol = 1
	// MaxLine bounds the line of a frame, with its newline.
	MaxLine = 1 << 20
	// TimedOut begins the Reason of a Cancel for a job that has exceeded its timeout.
	TimedOut = "timed out after "
)

// ErrMalformed is wrapped by the errors for bytes that are not a frame.
var ErrMalformed = errors.New("malformed frame")

// Type is the type of a frame.
type Type string

// The types of frames, with their fields. All but Hello and Stopping also have Seq.
const (
	// From the worker:
	Job      Type = "job"      // JobInfo; the input follows
	Cancel   Type = "cancel"   // Reason
	Started  Type = "started"  // AlreadyStarted; answers Start
	Stopping Type = "stopping" // the worker is stopping, so handlers release their jobs before the next step

	// From the process:
	Hello    Type = "hello"    // Protocol, Kinds, Concurrency, ReportsBegin
	Begin    Type = "begin"    // the handler is called now, so the timeout starts
	Wait     Type = "wait"     // the call waits for an event loop again, until the next Begin
	Start    Type = "start"    // the job must start at most once, and waits for Started
	Progress Type = "progress" // Done
	Text     Type = "text"     // live text follows, in UTF-8
	Done     Type = "done"     // MediaType; the output follows
	Fail     Type = "fail"     // Error, Final, RetryAfter; a traceback follows
	Snooze   Type = "snooze"   // Delay, Scope; or Error, which the worker's stop may have caused
)

func (t Type) isKnown() bool {
	switch t {
	case Job, Cancel, Started, Stopping, Hello, Begin, Wait, Start, Progress, Text, Done, Fail, Snooze:
		return true
	}
	return false
}

// Frame is the line of JSON that starts a frame. Times are in seconds.
type Frame struct {
	Type Type  `json:"type"`
	Seq  int64 `json:"seq,omitempty"` // identifies a job within one process

	Protocol    int      `json:"protocol,omitempty"`
	Kinds       []string `json:"kinds,omitempty"`
	Concurrency int      `json:"concurrency,omitempty"` // how many jobs the process can run at once; 0 means one
	// ReportsBegin promises a Begin for each job that has a timeout.
	ReportsBegin bool `json:"reports_begin,omitempty"`

	*JobInfo // never nil in a frame of type Job

	Reason     string   `json:"reason,omitempty"`
	Done       float64  `json:"done,omitempty"` // from 0 to 1
	MediaType  string   `json:"media_type,omitempty"`
	Error      string   `json:"error,omitempty"`
	Final      bool     `json:"final,omitempty"`       // the job is not retried
	RetryAfter *float64 `json:"retry_after,omitempty"` // replaces the usual backoff
	Delay      float64  `json:"delay,omitempty"`
	Scope      string   `json:"scope,omitempty"` // "kind" asks that the kind's other jobs wait too

	AlreadyStarted bool `json:"already_started,omitempty"` // an earlier execution has started the job

	Bytes int64 `json:"bytes"` // the size of the body
}

// JobInfo describes the job of a Job frame.
type JobInfo struct {
	ID      string     `json:"id"`
	Kind    string     `json:"kind"`
	Name    string     `json:"name"`
	Attempt int        `json:"attempt"`
	Args    []jobs.Arg `json:"args"`
	Timeout float64    `json:"timeout,omitempty"`

	RetriesLeft *int   `json:"retries_left,omitempty"` // nil if unknown
	Group       string `json:"group,omitempty"`
	Label       string `json:"label,omitempty"`

	Headers map[string]string `json:"headers,omitempty"`

	OffersStart bool `json:"offers_start,omitempty"` // the worker answers a Start
}
