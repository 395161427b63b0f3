package wire

import (
	"bytes"
	"crypto/sha512"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"time"

	"workmanager/jobs"
)

// A row is encoded as key-value fields: see row.go. These keys are for program jobs, whose Brief has the action
// and attempts.
const (
	rowKind = rowRetries + 1 + iota
	rowMark // markMissing (the input is lost) or markExpired (the output is deleted)
	rowAction
	rowName
	rowTries // maximum number of automatic retries
	rowCores
	rowMemory
	rowTimeout // microseconds
	rowArch
	rowInput // the sizes of input and output
	rowOutput
	rowOutputType
	rowRun // JSON, see jobs.RunState
	rowStderr
	rowInlineBlobs // inline blobs, each with a length prefix
	rowTags        // JSON, see tagsField
	rowRunAt       // microseconds since 1970
	rowMaxBackoff  // nanoseconds
	rowGroup       // the mode as one byte, Group.Place as a varint, and the key
)

const (
	markMissing = 1 + iota
	markExpired
)

const (
	maxJobName    = 3 * jobs.MaxNameBytes // a byte that is not UTF-8 is stored as U+FFFD
	maxArch       = 32
	maxOutputType = 1 << 10
	maxRunAt      = 1 << 57 // in the year 6536; JSON has no years beyond 9999
)

// tagsField is the value of rowTags. The other fields have no keys of their own, because a peer stores
// an unknown key until the job is deleted, whereas it ignores an unknown member.
type tagsField struct {
	jobs.Tags
	Headers      map[string]string `json:"headers,omitempty"`
	OmitsTimeout bool              `json:"omits_timeout,omitempty"`
}

func appendProgramFields(b []byte, r *jobs.Row) []byte {
	j := &r.Job
	b = appendBytes(b, rowKind, j.Kind)
	switch {
	case j.Missing:
		b = appendUint(b, rowMark, markMissing)
	case j.Expired:
		b = appendUint(b, rowMark, markExpired)
	}

	w := r.Brief
	if w == nil {
		return b
	}

	b = appendBytes(b, rowAction, w.Action)
	b = appendBytes(b, rowName, w.Name)
	b = appendUint(b, rowTries, uint64(w.Retries))
	b = appendUint(b, rowCores, uint64(w.Needs.Cores))
	b = appendUint(b, rowMemory, uint64(w.Needs.Memory))
	b = appendUint(b, rowTimeout, uint64(w.Needs.Timeout.Microseconds()))
	b = appendBytes(b, rowArch, w.Needs.Arch)
	b = appendUint(b, rowInput, uint64(w.Input))
	b = appendUint(b, rowOutput, uint64(w.Output))
	b = appendBytes(b, rowOutputType, w.OutputType)
	if !w.Run.IsZero() {
		b = appendBytes(b, rowRun, EncodeBody(&w.Run))
	}
	b = appendBytes(b, rowStderr, w.Stderr)

	var inline []byte
	for _, c := range r.Small {
		inline = append(binary.AppendUvarint(inline, uint64(len(c))), c...)
	}
	b = appendBytes(b, rowInlineBlobs, inline)

	if w.Tags != (jobs.Tags{}) || len(w.Headers) > 0 || w.OmitsTimeout {
		b = appendBytes(b, rowTags, EncodeBody(tagsField{w.Tags, w.Headers, w.OmitsTimeout}))
	}
	if !w.RunAt.IsZero() {
		b = appendUint(b, rowRunAt, uint64(w.RunAt.UnixMicro()))
	}
	b = appendUint(b, rowMaxBackoff, uint64(w.MaxBackoff))
	if g := w.Group; g.Key != "" {
		val := binary.AppendVarint([]byte{byte(g.Mode)}, g.Place)
		b = appendBytes(b, rowGroup, append(val, g.Key...))
	}

	return b
}

// readTags decodes a tagsField into b.
func readTags(b *jobs.Brief, val []byte) error {
	var f tagsField
	if err := json.Unmarshal(val, &f); err != nil {
		return err
	}

	b.Tags, b.Headers, b.OmitsTimeout = f.Tags, nil, f.OmitsTimeout
	if len(f.Headers) > 0 {
		b.Headers = f.Headers
	}
	return jobs.CheckHeaders("row", b.Headers)
}

func readGroup(val []byte) (jobs.Group, error) {
	if len(val) == 0 {
		return jobs.Group{}, nil
	}
	place, n := binary.Varint(val[1:])
	if n <= 0 || len(val) == 1+n {
		return jobs.Group{}, errors.New("lacks a place or a key")
	}
	g := jobs.Group{Key: string(val[1+n:]), Mode: jobs.GroupMode(val[0]), Place: place}
	return g, g.Check("row")
}

// readInlineBlobs decodes the blobs that are sent within a row.
func readInlineBlobs(val []byte) (all [][]byte, err error) {
	for val = bytes.Clone(val); len(val) > 0; {
		size, n := binary.Uvarint(val)
		if n <= 0 || size == 0 || size > uint64(len(val)-n) {
			return nil, errors.New("invalid list of blobs")
		}
		all, val = append(all, val[n:n+int(size)]), val[n+int(size):]
	}
	return all, nil
}

func readProgramField(r *jobs.Row, key uint64, val []byte) (err error) {
	switch key {
	case rowKind:
		r.Job.Kind, err = readText(val, jobs.MaxKindBytes)
		return err
	case rowMark:
		mark, err := readNumber[uint8](val, markExpired)
		r.Job.Missing, r.Job.Expired = mark == markMissing, mark == markExpired
		return err
	}

	if r.Brief == nil {
		r.Brief = &jobs.Brief{}
	}
	b := r.Brief

	switch key {
	case rowAction:
		if len(val) > jobs.MaxActionBytes {
			return fmt.Errorf("has %d bytes, at most %d", len(val), jobs.MaxActionBytes)
		}
		b.Action = append([]byte(nil), val...)
	case rowName:
		b.Name, err = readText(val, maxJobName)
	case rowTries:
		b.Retries, err = readNumber[int](val, jobs.MaxRetries)
	case rowCores:
		b.Needs.Cores, err = readNumber[int](val, jobs.MaxCores)
	case rowMemory:
		b.Needs.Memory, err = readNumber[int64](val, jobs.MaxMemory)
	case rowTimeout:
		var us int64
		us, err = readNumber[int64](val, uint64(jobs.MaxTimeout.Microseconds()))
		b.Needs.Timeout = time.Duration(us) * time.Microsecond
	case rowArch:
		b.Needs.Arch, err = readText(val, maxArch)
	case rowInput:
		b.Input, err = readNumber[int64](val, math.MaxInt64)
	case rowOutput:
		b.Output, err = readNumber[int64](val, math.MaxInt64)
	case rowOutputType:
		b.OutputType, err = readText(val, maxOutputType)
	case rowRun:
		var run jobs.RunState
		if err = json.Unmarshal(val, &run); err == nil && !run.IsZero() {
			b.Run, err = run, run.Check()
		}
	case rowStderr:
		if len(val) > jobs.MaxStderrBytes {
			return fmt.Errorf("has %d bytes, at most %d", len(val), jobs.MaxStderrBytes)
		}
		b.Stderr = append([]byte(nil), val...)
	case rowTags:
		err = readTags(b, val)
	case rowRunAt:
		var us int64
		us, err = readNumber[int64](val, maxRunAt)
		if us > 0 {
			b.RunAt = time.UnixMicro(us).UTC()
		}
	case rowMaxBackoff:
		b.MaxBackoff, err = readNumber[time.Duration](val, uint64(jobs.MaxRetryDelay))
	case rowGroup:
		b.Group, err = readGroup(val)
	case rowInlineBlobs:
		r.Small, err = readInlineBlobs(val)
	}
	return err
}

// checkProgramFields returns an error naming the first field that is invalid for a program
// job, or that a hash job must not have.
func checkProgramFields(r *jobs.Row) error {
	j, b := &r.Job, r.Brief
	switch {
	case j.Kind == "" && (j.Missing || j.Expired):
		return errors.New("row: mark: not allowed in a hash job")
	case j.Kind == "" && b != nil:
		return errors.New("row: action: program fields are not allowed in a hash job")
	case j.Kind == "":
		return nil
	case jobs.CheckStoredKind("row", j.Kind) != nil:
		return fmt.Errorf("row: kind: invalid name %.40q", j.Kind)
	case j.Iterations != 1:
		return fmt.Errorf("row: iterations: %d, but a program job has 1", j.Iterations)
	case j.Purged && (b != nil || j.Missing || j.Expired):
		return errors.New("row: action: program fields are not allowed in a purged job")
	case j.Purged:
		return nil
	case b == nil || len(b.Action) == 0:
		return errors.New("row: action: is missing")
	case sha512.Sum512(b.Action) != j.V1:
		return errors.New("row: action: SHA-512 does not match v1")
	case j.Missing && j.Rank != jobs.Failed:
		return fmt.Errorf("row: mark: the input is missing, but the job is %s", stateName(j))
	case j.Expired && j.Rank != jobs.Completed:
		return fmt.Errorf("row: mark: the output has expired, but the job is %s", stateName(j))
	case (b.Output > 0 || b.OutputType != "") && j.Rank != jobs.Completed:
		return fmt.Errorf("row: output: is set, but the job is %s", stateName(j))
	}

	if err := b.Read(); err != nil {
		return fmt.Errorf("row: action: %w", err)
	}
	return nil
}
