package jobs

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Tags are what a submitter says of a job for people. They are no part of the work.
type Tags struct {
	// Run is the same for the jobs of one command. Behind a '~' it may have what tells it from
	// earlier ones of that name.
	Run    string `json:"run,omitempty"`
	Label  string `json:"label,omitempty"`
	Output string `json:"output,omitempty"` // the name of the file that the output is for
}

// TagNames are the names of the tags in requests.
var TagNames = []string{"run", "label", "output_name"}

func (t *Tags) fields() [3]*string { return [...]*string{&t.Run, &t.Label, &t.Output} }

// Set sets the tag with one of TagNames. It returns an *Error if the value is too long.
func (t *Tags) Set(where, name, value string) error {
	*t.fields()[slices.Index(TagNames, name)] = value
	if len(value) > MaxNameBytes {
		return Invalid(where, name, "value_error.any_str.max_length", "has %d bytes, at most %d are allowed", len(value), MaxNameBytes)
	}
	return nil
}

// Check returns an *Error for a tag that is too long.
func (t Tags) Check(where string) error {
	for i, value := range t.fields() {
		if err := t.Set(where, TagNames[i], *value); err != nil {
			return err
		}
	}
	return nil
}

// ChainKind stands for chains of hashes where lists and pauses take a kind.
const ChainKind = "sha512"

// StateOpen, in a filter, is queued or leased.
const StateOpen State = "open"

// Filter narrows a list of jobs. Each field that is set must match.
type Filter struct {
	Owner     string
	Kind      string
	Run       string // with or without what follows its '~'
	Label     string
	Name      string    // in upper or lower case, of ASCII
	Search    string    // the beginning of a name or an ID, likewise
	Error     string    // a part of the ErrorKey of a failed job, likewise
	ErrorKeys []string  // any of them
	Since     time.Time // when it came in
	Until     time.Time

	Newest bool // first
	// Exhaustive lifts the bound on the jobs that are looked at, whatever that costs.
	Exhaustive bool
}

// For returns the filter within what the caller of ctx may see; false if that is nothing.
func (f Filter) For(ctx context.Context) (Filter, bool) {
	asked, view := f.Owner, ViewOf(ctx)
	f.Owner = cmp.Or(view, asked)
	return f, asked == "" || asked == f.Owner
}

// ByError reports whether only failed jobs can match.
func (f *Filter) ByError() bool { return f.Error != "" || len(f.ErrorKeys) > 0 }

// Chains reports whether a chain can match.
func (f *Filter) Chains() bool {
	return (f.Kind == "" || f.Kind == ChainKind) && f.Run == "" && f.Label == "" && f.Name == ""
}

// Plain reports whether the filter asks only for owners, times and chains.
func (f *Filter) Plain() bool { return f.Chains() && !f.ByError() && f.Search == "" }

// MatchesRow reports whether a job matches a plain filter, or nil.
func (f *Filter) MatchesRow(j *Job) bool {
	return f == nil || (f.Owner == "" || f.Owner == j.Owner) && (f.Kind == "" || f.Kind == cmp.Or(j.Kind, ChainKind)) &&
		!j.CreatedAt.Before(f.Since) && (f.Until.IsZero() || !j.CreatedAt.After(f.Until))
}

// Totals is how many jobs a filter has in each state.
type Totals struct {
	Queued, Leased, Completed, Failed, Cancelled int64
	AtLeast                                      bool // counting has stopped

	Unsubmitted int64 // the part of Queued that live runs have yet to submit
	Growing     bool  // a live run is still reading its inputs
}

// AddUnsubmitted counts the inputs of a run that have no job yet as queued.
func (t *Totals) AddUnsubmitted(r *LiveRun) {
	t.Queued, t.Unsubmitted, t.Growing = t.Queued+r.Unsubmitted, t.Unsubmitted+r.Unsubmitted, t.Growing || r.Growing
}

// Add counts jobs; open ones as queued.
func (t *Totals) Add(r Rank, n int64) {
	*[...]*int64{&t.Queued, &t.Failed, &t.Cancelled, &t.Completed}[r] += n
}

// Lease counts queued jobs as leased.
func (t *Totals) Lease(n int64) {
	n = min(n, t.Queued)
	t.Queued, t.Leased = t.Queued-n, t.Leased+n
}

// Of returns the jobs of a state, all for "".
func (t Totals) Of(s State) int64 {
	return map[State]int64{
		"": t.Queued + t.Leased + t.Completed + t.Failed + t.Cancelled, StateOpen: t.Queued + t.Leased,
		StateQueued: t.Queued, StateLeased: t.Leased, StateCompleted: t.Completed, StateFailed: t.Failed, StateCancelled: t.Cancelled,
	}[s]
}

const maxErrorKey = 200

// accidents are addresses, and numbers as those of processes.
var accidents = regexp.MustCompile(`0x[0-9a-fA-F]+|[0-9]{4,}`)

// ErrorKey returns an error without what differs between jobs that fail for one reason.
func ErrorKey(err, name string) string {
	if len(name) > 3 {
		err = strings.ReplaceAll(err, name, "{}")
	}
	err = strings.ReplaceAll(strings.ToValidUTF8(err, "\uFFFD"), "\x00", "")
	return clip(accidents.ReplaceAllString(err, "#"), maxErrorKey)
}
