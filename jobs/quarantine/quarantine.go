// Package quarantine defines the record of a worker that has reported a wrong value, and so gets no more jobs from
// either node. Both nodes keep a row for each such worker. They exchange these rows outside the feed, since the rows
// are few and belong to no job.
package quarantine

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"workmanager/jobs"
)

const (
	// MaxRecords bounds the rows. Beyond it, lifted quarantines are dropped
	// first, and then the oldest of the others.
	MaxRecords = 1024
	// MaxWorkerBytes bounds the name of a worker, and has room for 63 characters of four bytes each.
	// MaxReasonBytes bounds the reason for a quarantine.
	MaxWorkerBytes = 252
	MaxReasonBytes = 256
	// maxChanges bounds Record.Turn. No real row comes close. Without a bound, a row
	// with the highest possible Turn would win every merge, and could never be changed.
	maxChanges = 1 << 40
)

// Subject is the target of a quarantine: every process with a worker's name or,
// with Inside, the worker in the process of the node of that name. An external
// worker that uses a node's name is another subject.
type Subject struct {
	Worker string
	Inside bool
}

// SubjectOf returns the subject of a worker's key; see [jobs.Worker.Key].
func SubjectOf(key string) Subject {
	name, _, isRemote := strings.Cut(key, "/")
	return Subject{Worker: name, Inside: !isRemote}
}

// Compare orders subjects by name.
func (s Subject) Compare(t Subject) int {
	return cmp.Or(cmp.Compare(s.Worker, t.Worker), jobs.CompareBool(s.Inside, t.Inside))
}

// Print is a fingerprint of a value: the first bytes of the SHA-256, or zero if the value is unknown.
// A Record stores fingerprints instead of values, so that it retains no value of a job that is purged later.
type Print [8]byte

// PrintOf returns the fingerprint of a value.
func PrintOf(v jobs.Value) Print {
	sum := sha256.Sum256(v[:])
	return Print(sum[:8])
}

// String returns the fingerprint in hexadecimal, or "" if it is unknown.
func (p Print) String() string {
	if p == (Print{}) {
		return ""
	}
	return hex.EncodeToString(p[:])
}

// Record is whether a worker is quarantined, since when and why. It is a value type.
type Record struct {
	Subject
	Turn   uint64 // version number, from 1; the higher wins a merge, regardless of clocks
	Barred bool   // false if the quarantine was lifted
	Since  time.Time
	Node   string // the node that made the change
	By     string // the operator who made the change; "" if it was automatic
	Reason string

	ID          jobs.ID // the job with the wrong value; zero if there is none
	Done        uint64  // the position of that value in the job's chain
	Said, Right Print   // the value that the worker reported there, and the recomputed one
}

// Merge merges two rows of a worker: the later change wins, and of concurrent changes the
// quarantine wins. The other fields break ties, so the order is total and the merge is commutative,
// associative and idempotent: the nodes converge regardless of arrival order.
func Merge(a, b Record) Record {
	if a.compare(b) < 0 {
		return b
	}
	return a
}

func (q Record) compare(r Record) int {
	return cmp.Or(
		cmp.Compare(q.Turn, r.Turn), jobs.CompareBool(q.Barred, r.Barred), -q.Since.Compare(r.Since),
		cmp.Compare(q.Node, r.Node), cmp.Compare(q.By, r.By), cmp.Compare(q.Reason, r.Reason),
		slices.Compare(q.ID[:], r.ID[:]), cmp.Compare(q.Done, r.Done), slices.Compare(q.Said[:], r.Said[:]), slices.Compare(q.Right[:], r.Right[:]),
	)
}

// Next returns its argument as the version that follows q, with the next Turn. q is zero if the worker has no row yet.
func (q Record) Next(change Record) Record {
	change.Turn, change.Since = q.Turn+1, change.Since.UTC().Truncate(time.Microsecond)
	change.Reason = jobs.Truncate(change.Reason, MaxReasonBytes)
	return change
}

// Check returns an error for a row that no node of this pair can have made.
func (q Record) Check() error {
	if err := CheckWorker("body", q.Worker); err != nil {
		return err
	}
	for _, f := range []struct {
		name, text string
		maxBytes   int
	}{{"node", q.Node, MaxWorkerBytes}, {"by", q.By, MaxWorkerBytes}, {"reason", q.Reason, MaxReasonBytes}} {
		if len(f.text) > f.maxBytes || !utf8.ValidString(f.text) {
			return fmt.Errorf("quarantine of worker %q: %s is not text of at most %d bytes", q.Worker, f.name, f.maxBytes)
		}
	}
	if q.Turn < 1 || q.Turn > maxChanges || q.Done > jobs.MaxIterations {
		return fmt.Errorf("quarantine of worker %q: change %d, at iteration %d", q.Worker, q.Turn, q.Done)
	}
	return nil
}

// CheckWorker returns a *jobs.Error if name is not a valid worker name.
func CheckWorker(in, name string) error {
	switch {
	case name == "" || len(name) > MaxWorkerBytes:
		return jobs.Invalid(in, "worker", "value_error.any_str.length", "has %d bytes, the name of a worker has 1 to %d", len(name), MaxWorkerBytes)
	case !utf8.ValidString(name) || strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) || r == '/' }):
		return jobs.Invalid(in, "worker", "value_error.any_str", "is not a valid worker name: %.100q", name)
	}
	return nil
}

// CheckReason returns a *jobs.Error if reason is not valid for a quarantine.
func CheckReason(in, reason string) error {
	switch {
	case len(reason) > MaxReasonBytes:
		return jobs.Invalid(in, "reason", "value_error.any_str.max_length", "has %d bytes, at most %d are kept", len(reason), MaxReasonBytes)
	case !utf8.ValidString(reason) || strings.ContainsFunc(reason, func(r rune) bool { return !unicode.IsPrint(r) }):
		return jobs.Invalid(in, "reason", "value_error.any_str", "is not one line of text")
	}
	return nil
}

// Outlasts orders rows for eviction beyond MaxRecords. The result is positive if q is kept
// rather than r, and negative if r is kept rather than q.
func (q Record) Outlasts(r Record) int {
	return cmp.Or(jobs.CompareBool(q.Barred, r.Barred), q.Since.Compare(r.Since), r.Subject.Compare(q.Subject))
}

// Bound returns the rows to keep, one per worker, and the subjects of the dropped rows. Dropping a lifted
// quarantine also forgets that it was lifted, so a node that was disconnected all along may restore the quarantine. That errs
// on the safe side.
func Bound(rows []Record) (kept []Record, dropped []Subject) {
	kept = slices.Clone(rows)
	slices.SortFunc(kept, func(a, b Record) int { return b.Outlasts(a) })
	for _, q := range kept[min(len(kept), MaxRecords):] {
		dropped = append(dropped, q.Subject)
	}
	return kept[:min(len(kept), MaxRecords)], dropped
}

// Sum is a checksum by which two nodes compare their quarantines.
type Sum [16]byte

// SumOf returns the checksum of rows, in any order.
func SumOf(rows []Record) Sum {
	rows = slices.Clone(rows)
	slices.SortFunc(rows, func(a, b Record) int { return a.Subject.Compare(b.Subject) })
	h := sha256.New()
	var b []byte
	text := func(s string) {
		b = binary.AppendUvarint(b, uint64(len(s)))
		b = append(b, s...)
	}
	for i := range rows {
		q := &rows[i]
		b = b[:0]
		text(q.Worker)
		b = append(b, boolByte(q.Inside), boolByte(q.Barred))
		b = binary.BigEndian.AppendUint64(b, q.Turn)
		b = binary.BigEndian.AppendUint64(b, uint64(q.Since.UnixMicro()))
		text(q.Node)
		text(q.By)
		text(q.Reason)
		b = append(b, q.ID[:]...)
		b = binary.BigEndian.AppendUint64(b, q.Done)
		b = append(append(b, q.Said[:]...), q.Right[:]...)
		h.Write(b) //nolint:errcheck // never fails
	}
	return Sum(h.Sum(nil)[:16])
}

func boolByte(b bool) byte {
	if b {
		return 1
	}
	return 0
}
