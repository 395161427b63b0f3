package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"workmanager/jobs"
)

// The keys of ROW.
const (
	rowID = 1 + iota
	rowV1
	rowIterations
	rowOrigin
	rowCreatedAt
	rowGCAfter
	rowRank
	rowResult
	rowErr
	rowVerified
	rowDoneAt
	rowPulled
	rowPurged
	rowCkDone // this key and the next are the position and value of the job's checkpoint
	rowCkValue
	rowAttempts
	rowLost
	rowOwnEpoch
	rowHome
	rowLSeq
	rowPriority
	rowKeep // this key and the next two were added in schema 3
	rowResumedFrom
	rowRungs
	rowOwner // this key and the next two were added in schema 4
	rowRestarts
	rowRestarted
	rowRetries
)

// restartedBytes is the size of rowRestarted: the position and value of a rolled-back job's
// checkpoint. Such a job sends its checkpoint under this key instead of rowCkDone and rowCkValue.
// A checkpoint under those keys is then ignored.
const restartedBytes = 8 + len(jobs.Value{})

// FewRungs is how many kept checkpoints the reply to a lookup has, since callers poll for progress.
const FewRungs = 60

var rowNames = []string{
	rowID: "id", rowV1: "v1", rowIterations: "iterations", rowOrigin: "origin", rowCreatedAt: "created_at",
	rowGCAfter: "gc_after", rowRank: "rank", rowResult: "result", rowErr: "err", rowVerified: "verified",
	rowDoneAt: "done_at", rowPulled: "pulled", rowPurged: "purged", rowCkDone: "ck_done", rowCkValue: "ck_value",
	rowAttempts: "attempts", rowLost: "lost", rowOwnEpoch: "own_epoch", rowHome: "home", rowLSeq: "lseq",
	rowPriority: "priority", rowKeep: "keep", rowResumedFrom: "resumed_from", rowRungs: "rungs",
	rowOwner: "owner", rowRestarts: "restarts", rowRestarted: "restarted",
	rowRetries: "retries",
	rowKind:    "kind", rowMark: "mark", rowAction: "action", rowName: "name", rowTries: "tries", rowCores: "cores", rowMemory: "memory",
	rowTimeout: "timeout", rowArch: "arch", rowInput: "input", rowOutput: "output", rowOutputType: "output_type",
	rowRun: "run", rowStderr: "stderr", rowInlineBlobs: "small", rowTags: "tags", rowRunAt: "run_at", rowMaxBackoff: "max_backoff",
	rowGroup: "group",
}

// AppendRow appends the frame of r.
func AppendRow(b []byte, r *jobs.Row) []byte {
	b, start := beginFrame(b, KindRow)
	return endFrame(AppendRowFields(b, r), start)
}

// AppendRowFields appends the payload of r, with Ext unchanged. Fields that a
// row of its rank does not have are omitted, as in the store.
func AppendRowFields(b []byte, r *jobs.Row) []byte {
	j := &r.Job
	b = appendBytes(b, rowID, j.ID[:])
	if !j.Purged {
		b = appendBytes(b, rowV1, j.V1[:])
	}
	b = appendUint(b, rowIterations, j.Iterations)
	b = appendBytes(b, rowOrigin, j.Origin)
	b = appendTime(b, rowCreatedAt, j.CreatedAt)
	b = appendTime(b, rowGCAfter, j.GCAfter)
	b = appendUint(b, rowRank, uint64(j.Rank))

	if j.Rank == jobs.Completed && !j.Purged {
		b = appendBytes(b, rowResult, j.Result[:])
		b = appendFlag(b, rowVerified, j.Verified)
	}
	if j.Rank == jobs.Failed {
		b = appendBytes(b, rowErr, j.Err)
	}
	if j.Ended() {
		b = appendTime(b, rowDoneAt, j.DoneAt)
	}
	b = appendFlag(b, rowPulled, j.Pulled)
	b = appendFlag(b, rowPurged, j.Purged)

	if !j.Ended() {
		if j.Checkpoint.Done > 0 && j.Restarts == 0 {
			b = appendUint(b, rowCkDone, j.Checkpoint.Done)
			b = appendBytes(b, rowCkValue, j.Checkpoint.Value[:])
		}
		b = appendUint(b, rowLost, uint64(j.Lost))
	}

	b = appendUint(b, rowAttempts, uint64(j.Attempts))
	b = appendUint(b, rowOwnEpoch, j.OwnEpoch)
	b = appendBytes(b, rowHome, j.Home)
	b = appendUint(b, rowLSeq, uint64(r.LSeq))
	b = appendUint(b, rowPriority, uint64(j.Priority))
	b = appendUint(b, rowKeep, uint64(j.Keep))
	b = appendUint(b, rowResumedFrom, j.ResumedFrom)
	b = appendBytes(b, rowRungs, j.Rungs)
	b = appendBytes(b, rowOwner, j.Owner)
	b = appendUint(b, rowRestarts, uint64(j.Restarts))

	if j.Restarts > 0 && j.Checkpoint.Done > 0 && !j.Ended() {
		b = append(b, rowRestarted, byte(restartedBytes))
		b = binary.LittleEndian.AppendUint64(b, j.Checkpoint.Done)
		b = append(b, j.Checkpoint.Value[:]...)
	}
	b = appendUint(b, rowRetries, uint64(j.Retries))
	if j.Kind != "" {
		b = appendProgramFields(b, r)
	}

	return append(b, r.Ext...)
}

// DecodeRow is RowDecoder.Decode for a single row.
func DecodeRow(payload []byte) (jobs.Row, error) {
	var d RowDecoder
	return d.Decode(payload)
}

// RowDecoder decodes rows, caching recent node and owner names to avoid allocations. The zero value is
// ready. A RowDecoder is not safe for concurrent use.
type RowDecoder struct {
	nodes, owners nameCache
}

// nameCache is a cache of recently decoded names.
type nameCache struct {
	names [4]string
	next  int
}

// Decode decodes the payload of a ROW without retaining it. The error names the invalid field.
// Validation is stricter than the store's CHECK constraints (jobs/store/migrations).
func (d *RowDecoder) Decode(payload []byte) (jobs.Row, error) {
	var r jobs.Row
	j := &r.Job
	var restarted jobs.Progress

	seen, err := eachField("row", rowNames, payload, func(key uint64, val, raw []byte) (err error) {
		switch key {
		case rowID:
			err = readFixed(j.ID[:], val)
		case rowV1:
			err = readFixed(j.V1[:], val)
		case rowIterations:
			j.Iterations, err = readNumber[uint64](val, jobs.MaxIterations)
		case rowOrigin:
			j.Origin, err = d.nodes.decode(val, MaxNode)
		case rowCreatedAt:
			j.CreatedAt, err = readTime(val)
		case rowGCAfter:
			j.GCAfter, err = readTime(val)
		case rowRank:
			j.Rank, err = readNumber[jobs.Rank](val, uint64(jobs.Completed))
		case rowResult:
			err = readFixed(j.Result[:], val)
		case rowErr:
			j.Err, err = readText(val, jobs.MaxErrBytes)
		case rowVerified:
			j.Verified, err = readFlag(val)
		case rowDoneAt:
			j.DoneAt, err = readTime(val)
		case rowPulled:
			j.Pulled, err = readFlag(val)
		case rowPurged:
			j.Purged, err = readFlag(val)
		case rowCkDone:
			j.Checkpoint.Done, err = readNumber[uint64](val, jobs.MaxIterations)
		case rowCkValue:
			err = readFixed(j.Checkpoint.Value[:], val)
		case rowAttempts:
			j.Attempts, err = readNumber[uint32](val, math.MaxUint32)
		case rowLost:
			j.Lost, err = readNumber[uint32](val, math.MaxUint32)
		case rowOwnEpoch:
			j.OwnEpoch, err = readNumber[uint64](val, maxEpoch)
		case rowHome:
			j.Home, err = d.nodes.decode(val, MaxNode)
		case rowLSeq:
			r.LSeq, err = readNumber[jobs.LSeq](val, math.MaxInt64)
		case rowPriority:
			j.Priority, err = readNumber[uint8](val, jobs.MaxPriority)
		case rowKeep:
			j.Keep, err = readNumber[uint16](val, jobs.MaxKeep)
		case rowResumedFrom:
			j.ResumedFrom, err = readNumber[uint64](val, jobs.MaxIterations)
		case rowRungs:
			if len(val)%len(jobs.Value{}) != 0 {
				return fmt.Errorf("length %d is not a multiple of %d", len(val), len(jobs.Value{}))
			}
			j.Rungs = jobs.Rungs(val)
		case rowOwner:
			j.Owner, err = d.owners.decode(val, jobs.MaxOwnerBytes)
		case rowRestarts:
			j.Restarts, err = readNumber[uint32](val, math.MaxUint32)
		case rowRetries:
			j.Retries, err = readNumber[uint32](val, math.MaxUint32)
		case rowRestarted:
			if len(val) != restartedBytes {
				return fmt.Errorf("has %d bytes, want %d", len(val), restartedBytes)
			}
			restarted.Done = binary.LittleEndian.Uint64(val)
			copy(restarted.Value[:], val[8:])
		case rowKind, rowMark, rowAction, rowName, rowTries, rowCores, rowMemory, rowTimeout, rowArch, rowInput, rowOutput, rowOutputType, rowRun, rowStderr, rowInlineBlobs, rowTags,
			rowRunAt, rowMaxBackoff, rowGroup:
			err = readProgramField(&r, key, val)
		default:
			if len(r.Ext)+len(raw) > maxExt {
				return fmt.Errorf("more than %d bytes of unknown fields", maxExt)
			}
			r.Ext = append(r.Ext, raw...)
		}
		return err
	})
	if err == nil {
		err = checkRow(j, seen)
	}
	if err == nil {
		err = checkProgramFields(&r)
	}
	if err == nil {
		err = applyRestartedCheckpoint(j, restarted, seen)
	}
	if j.Purged { // a purged row may be stored with this field among its unknown ones
		j.Retries = 0
	}
	if err != nil {
		return jobs.Row{}, err
	}

	return r, nil
}

// decode decodes a name, using the cache.
func (c *nameCache) decode(val []byte, limit int) (string, error) {
	for i := range c.names {
		if c.names[i] == string(val) {
			return c.names[i], nil
		}
	}
	s, err := readText(val, limit)
	if err == nil {
		c.names[c.next%len(c.names)] = s
		c.next++
	}
	return s, err
}

// checkRow returns an error naming the first invalid field. seen has a bit for each field that was
// present. A failed job may lack a reason, because empty fields are omitted.
func checkRow(j *jobs.Job, seen uint64) error {
	has := func(key uint) bool { return seen>>key&1 == 1 }
	completed := j.Rank == jobs.Completed && !j.Purged
	switch {
	case !has(rowID):
		return errors.New("row: id: is missing")
	case has(rowV1) && j.Purged:
		return errors.New("row: v1: is set, but the job is purged")
	case !has(rowV1) && !j.Purged:
		return errors.New("row: v1: is missing")
	case j.Iterations < 1:
		return errors.New("row: iterations: is missing")
	case j.Origin == "":
		return errors.New("row: origin: is missing")
	case j.Home == "" && j.Kind == "":
		return errors.New("row: home: is missing")
	case j.CreatedAt.IsZero(): // a zero time would be the earliest in any merge
		return errors.New("row: created_at: is missing")
	case j.Purged && !j.Ended():
		return errors.New("row: rank: open, but the job is purged")
	case j.Iterations == 1 && !j.Ended() && j.Kind == "":
		return errors.New("row: rank: open, but a job of one iteration is completed on creation")
	case has(rowResult) && !completed:
		return fmt.Errorf("row: result: is set, but the job is %s", stateName(j))
	case !has(rowResult) && completed:
		return errors.New("row: result: is missing")
	case completed && j.Iterations == 1 && j.Result != j.V1 && j.Kind == "":
		return errors.New("row: result: is not v1, the value of one iteration")
	case j.Verified && !completed:
		return fmt.Errorf("row: verified: is set, but the job is %s", stateName(j))
	case j.Err != "" && j.Rank != jobs.Failed:
		return fmt.Errorf("row: err: is set, but the job is %s", stateName(j))
	case j.DoneAt.IsZero() && j.Ended():
		return errors.New("row: done_at: is missing")
	case !j.DoneAt.IsZero() && !j.Ended():
		return errors.New("row: done_at: is set, but the job is open")
	case j.Checkpoint.Done > 0 && j.Ended():
		return fmt.Errorf("row: ck_done: is set, but the job is %s", stateName(j))
	case j.Checkpoint.Done > 0 && j.Checkpoint.Done >= j.Iterations:
		return fmt.Errorf("row: ck_done: %d is not below the iterations, %d", j.Checkpoint.Done, j.Iterations)
	case has(rowCkValue) != (j.Checkpoint.Done > 0):
		return fmt.Errorf("row: ck_value: inconsistent with ck_done, %d", j.Checkpoint.Done)
	case j.Purged && (j.Keep > 0 || j.ResumedFrom > 0 || j.Rungs != ""):
		return errors.New("row: keep: is set, but the job is purged")
	case uint64(j.Keep) >= j.Iterations:
		return fmt.Errorf("row: keep: %d is not below the iterations, %d", j.Keep, j.Iterations)
	case j.Rungs.Len() > int(j.Keep):
		return fmt.Errorf("row: rungs: has %d, but the job keeps %d", j.Rungs.Len(), j.Keep)
	case j.ResumedFrom >= j.Iterations:
		return fmt.Errorf("row: resumed_from: %d is not below the iterations, %d", j.ResumedFrom, j.Iterations)
	case j.Lost > 0 && j.Ended():
		return fmt.Errorf("row: lost: is set, but the job is %s", stateName(j))
	}
	return nil
}

// applyRestartedCheckpoint sets the checkpoint of a rolled-back job, in place of any other in the row.
func applyRestartedCheckpoint(j *jobs.Job, p jobs.Progress, seen uint64) error {
	has := seen>>rowRestarted&1 == 1
	switch {
	case j.Restarts == 0 && has:
		return errors.New("row: restarted: is set, but the job was not rolled back")
	case j.Restarts == 0:
		return nil
	case j.Purged || j.Ended(): // an ended row may be stored with these fields among its unknown ones
		if j.Purged {
			j.Restarts = 0
		}
		return nil
	case has && (p.Done < 2 || p.Done >= j.Iterations):
		return fmt.Errorf("row: restarted: %d is not from 2 to below the iterations, %d", p.Done, j.Iterations)
	}

	j.Checkpoint = p
	return nil
}

// stateName returns the state of a job, for an error message.
func stateName(j *jobs.Job) string {
	if j.Purged {
		return "purged"
	}
	return j.Rank.String()
}
