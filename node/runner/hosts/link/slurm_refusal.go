package link

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"workmanager/jobs/command"
	"workmanager/jobs/lib/lazyregexp"
)

// This file decides whether to retry an allocation request that Slurm has not granted.

const (
	// retryWindow is how long transient refusals are retried.
	retryWindow = 10 * time.Minute
	// maxFailedStarts is the number of consecutive requests that may fail without a refusal.
	maxFailedStarts = 3
)

type refusalKind int

const (
	finalRefusal     refusalKind = iota // the same request would be refused again
	transientRefusal                    // Slurm may accept the request later
	noSuchNode                          // no node suits the request; "srun --test-only" also reports this for drained nodes
)

// refusal means that Slurm has rejected or cancelled a request.
type refusal struct {
	kind   refusalKind
	reason string
}

func (r *refusal) Error() string {
	if r.kind == transientRefusal {
		return r.reason
	}
	return "Slurm refuses the allocation: " + r.reason
}

var (
	// transientText matches the refusals after which a later request may succeed.
	transientText = lazyregexp.New(`Unable to contact slurm controller|Socket timed out|Zero Bytes were transmitted|Communication \w+ failure|standby mode|` +
		`Required (node|partition) not available|configuration not available now|nodes are busy|temporarily|presently disabled|submissions disabled|` +
		`(Max|Grp)Submit|has been revoked|CANCELLED AT`)
	// limitName matches the name of a Slurm limit. srun prints it before a message that is the same for all limits.
	limitName = lazyregexp.New(`\b(QOS|Assoc|Max)[A-Z]\w+`)
	// refusalText matches the prefixes with which srun reports a refusal, and progressText the lines that explain nothing.
	refusalText  = lazyregexp.New(`allocation failure: |Unable to allocate resources: |Unable to create step for job \d+: |Unable to confirm allocation for job \d+: `)
	progressText = lazyregexp.New(`job \d+ (queued and waiting|has been allocated)|Force Terminated|Try "srun --help"|: (No|Unspecified) error$`)
)

// parseRefusal returns the refusal in the stderr of an srun that has failed, or nil.
func parseRefusal(stderr []byte) *refusal {
	text := string(stderr)
	if _, rest, isGranted := strings.Cut(text, "has been allocated resources"); isGranted {
		text = rest // the earlier lines explain only the wait for the allocation, not the failure
	}
	r := &refusal{reason: joinMessages([]byte(text))}
	isUnnamedLimit := strings.Contains(text, "job submit limit") && !limitName.MatchString(text)
	switch {
	case transientText.MatchString(text), isUnnamedLimit:
		r.kind = transientRefusal
	case strings.Contains(text, "Requested node configuration is not available"):
		r.kind = noSuchNode
	case !refusalText.MatchString(text):
		return nil
	}
	return r
}

// joinMessages returns the messages in srun's stderr as one line. The last message alone is often generic.
func joinMessages(stderr []byte) string {
	var messages []string
	for line := range strings.Lines(string(stderr)) {
		message := strings.TrimSpace(command.LastLine([]byte(line)))
		if progressText.MatchString(message) {
			continue
		}
		message = strings.TrimPrefix(strings.TrimPrefix(message, "srun: "), "error: ")
		message = refusalText.ReplaceAllString(message, "")
		if message != "" && !slices.Contains(messages, message) {
			messages = append(messages, message)
		}
	}
	return clipReason(strings.Join(messages, "; "))
}

// failedRequests is a series of consecutive requests that have failed.
type failedRequests struct {
	count, starts int       // all failed requests, and those that failed without a refusal
	since         time.Time // when the transient refusals began
	last          error
	notBefore     time.Time // earliest time of the next request
	// final, unless nil, is the reason to give up.
	final error
}

// add records a failure. It returns a message for the user, or "" if the failure repeats the previous one.
func (f *failedRequests) add(err error, now time.Time) (notice string) {
	isRepeated := f.last != nil && f.last.Error() == err.Error()
	f.last, f.final = err, nil
	f.notBefore = now.Add(min(time.Second<<min(f.count, 10), maxBackoff))
	f.count++
	notice = "no allocation: " + err.Error()
	switch r, isRefusal := errors.AsType[*refusal](err); {
	case isRefusal && r.kind == transientRefusal:
		if f.since.IsZero() {
			f.since = now
		}
		notice = fmt.Sprintf("%v; trying again for up to %.0f minutes", err, retryWindow.Minutes())
		if now.Sub(f.since) >= retryWindow {
			f.final = fmt.Errorf("no request was accepted for %.0f minutes: %w", retryWindow.Minutes(), err)
		}
	case isRefusal || isPermanent(err):
		f.final = err
	default:
		f.starts++
		if f.starts >= maxFailedStarts {
			f.final = err
		}
	}
	if isRepeated {
		return ""
	}
	return notice
}
