package jobs

import (
	"cmp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// MaxGroupBytes bounds the key of a group.
const MaxGroupBytes = 255

// Group is a job's membership in a group: the jobs of one owner, of any kind, that share a key. The
// zero Group means none.
type Group struct {
	Key  string    `json:"key"`
	Mode GroupMode `json:"mode,omitempty"`
	// Place is the job's sort key within the group; IDs break ties. The store sets it, unless a TaskSpec has one.
	Place int64 `json:"place,omitempty"`
}

// GroupMode is how a job relates to the others of its group.
type GroupMode uint8

// The modes of a job in a group.
const (
	Ordered  GroupMode = iota // runs alone, after the earlier jobs of its group
	Unique                    // like Ordered, but a later unique job of its kind replaces it while it waits
	Parallel                  // never waits for other jobs, but the group's ordered jobs wait for it
)

// Check returns an *Error if the key is invalid, or if there is a mode without a key.
func (g Group) Check(where string) error {
	switch {
	case g.Mode > Parallel:
		return Invalid(where, "group", "value_error.const", "has the unknown mode %d", g.Mode)
	case g.Key == "" && g.Mode == Unique:
		return Invalid(where, "unique", "value_error.missing", "needs a group; example: group=acct-7 with unique=true")
	case g.Key == "" && g.Mode == Parallel:
		return Invalid(where, "parallel", "value_error.missing", "needs a group; example: group=import-7 with parallel=true")
	case len(g.Key) > MaxGroupBytes:
		return Invalid(where, "group", "value_error.any_str.max_length", "has %d bytes, at most %d are allowed; example: acct-7", len(g.Key), MaxGroupBytes)
	case !utf8.ValidString(g.Key) || strings.ContainsFunc(g.Key, unicode.IsControl):
		return Invalid(where, "group", "value_error.str.regex", "%q is not UTF-8 text without control characters; example: acct-7", Clip(g.Key))
	}
	return nil
}

// checkGroup returns an *Error if the group of a submission is invalid, or conflicts with its other options.
// The submitter cannot lease a job of a group. A local-only job (NoArch), which no worker may lease either,
// would therefore block the group forever.
func (spec *TaskSpec) checkGroup() error {
	switch {
	case spec.Group.Key != "" && spec.TTL > 0:
		return Invalid("query", "lease", "value_error.const", "a job of a group cannot be leased on submission; remove lease, as in POST /v1/kinds/mail/jobs?group=acct-7")
	case spec.Group.Key != "" && spec.Needs.Arch == NoArch:
		return Invalid("body", "arch", "value_error.const", "a job of a group needs a worker, and none matches %q; remove arch, as in POST /v1/kinds/mail/jobs?group=acct-7", NoArch)
	}
	return spec.Group.Check("body")
}

// IsOrdered reports whether a job waits for others of its group: whether it is Ordered or Unique.
func (g Group) IsOrdered() bool { return g.Key != "" && g.Mode != Parallel }

// compare orders the groups of two submissions of one job. The lower Place compares greater, and so wins a merge: a request
// that is repeated at the other node must not move its job behind later ones.
func (g Group) compare(o Group) int {
	return cmp.Or(strings.Compare(g.Key, o.Key), cmp.Compare(g.Mode, o.Mode), cmp.Compare(o.Place, g.Place))
}
