package store

import (
	"bytes"
	"context"
	"crypto/sha512"
	"database/sql"
	"encoding/hex"
	"fmt"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/store/internal/sqlrows"
)

// This file compares the database of a backup with the hashes that it contains. The database has no
// writer, and is not migrated: it may have any schema up to the latest.

// The schema versions that introduced each feature.
const (
	schemaKept       = 3 // the checkpoints that a hash job keeps for verification
	schemaOwners     = 4
	schemaTasks      = 7
	schemaSmallInRow = 8 // small inputs and outputs stored in the job's row
)

// FindLosses lists the damaged or missing rows, actions and small blobs in a database of the given
// schema. Blob files are not checked.
func FindLosses(ctx context.Context, db *sql.DB, schema int) ([]Loss, error) {
	c := &lossFinder{db: db, schema: schema}
	checks := []func(context.Context) error{c.checkRows}
	if schema >= schemaTasks {
		checks = append(checks, c.checkTasks, c.checkInlineBlobs, c.checkParked)
	}
	for _, check := range checks {
		if err := check(ctx); err != nil {
			return nil, fmt.Errorf("check the jobs: %w", err)
		}
	}
	return c.losses, nil
}

type lossFinder struct {
	db     *sql.DB
	schema int
	losses []Loss
}

// checkRows compares each row of the SQL table "jobs" with its hash.
func (c *lossFinder) checkRows(ctx context.Context) error {
	columns := "*"
	if c.schema < schemaKept {
		columns += ", NULL AS kept"
	}
	if c.schema < schemaOwners {
		columns += ", NULL AS owner, 0 AS restarts"
	}
	if c.schema < schemaTasks {
		columns += ", 0 AS retries, NULL AS kind, 0 /* none */ AS mark"
	}

	query := "SELECT id, rhash, " + rowColumns + " FROM (SELECT " + columns + " FROM jobs)"
	return sqlrows.Each(ctx, c.db.QueryContext, query, func(from scanner) error {
		var id []byte
		var hash int64
		r, err := scanRow(scanFirst{scanFirst{from, &id}, &hash})
		if err != nil || r.job.Hash() != hash { // a damaged value may be out of range
			c.losses = append(c.losses, Loss{Job: idOf(id), Role: RoleRow, Reason: ReasonDamaged})
		}
		return nil
	})
}

// checkTasks checks each program job's action, and the small blobs in its row.
func (c *lossFinder) checkTasks(ctx context.Context) error {
	tasks := "tasks"
	if c.schema < schemaSmallInRow {
		tasks = "(SELECT *, NULL AS small_input, NULL AS small_output FROM tasks)"
	}

	query := "SELECT j.id, t.name, j.v1, j.result, a.action, " + taskColumns + " FROM " + tasks +
		" AS t CROSS JOIN jobs AS j ON j.n = t.n LEFT JOIN actions AS a ON a.n = t.n"
	return sqlrows.Each(ctx, c.db.QueryContext, query, func(from scanner) error {
		var id, v1, result, action []byte
		var name string
		t, err := scanTask(from, &id, &name, &v1, &result, &action)

		add := func(role, reason string, blob jobs.Value) {
			c.losses = append(c.losses, Loss{Job: idOf(id), Name: name, Role: role, Reason: reason, Blob: blob})
		}

		hasWrongOutput := t.output != nil && !bytes.Equal(t.output, result)
		if err != nil || hasWrongOutput {
			add(RoleRow, ReasonDamaged, jobs.Value{})
			return nil
		}
		if !t.isActionIntact(action, v1) {
			add(RoleAction, ReasonDamaged, jobs.Value{})
			return nil
		}

		role, sum := RoleInput, t.Input.Sum
		if t.output != nil {
			role, sum = RoleOutput, t.Output.Sum
		}
		if c.schema >= schemaSmallInRow && t.hasLost(sum) {
			add(role, lossReason(t.smallBlob(sum)), sum)
		}
		return nil
	})
}

// isActionIntact reports whether the column actions.action matches the job's v1, and names the inputs
// that the task has.
func (t *taskRow) isActionIntact(stored, v1 []byte) bool {
	action := t.actionFrom(stored)
	for _, sum := range t.inputSums() {
		if !bytes.Contains(action, hex.AppendEncode(nil, sum)) {
			return false
		}
	}
	sum := sha512.Sum512(action)
	return bytes.Equal(sum[:], v1)
}

const inlineBlobsSQL = `
SELECT r.sum, c.bytes FROM (SELECT DISTINCT sum FROM names WHERE NOT (` + IsFileSQL + `)) AS r LEFT JOIN contents AS c ON c.sum = r.sum`

// checkInlineBlobs checks the blobs that the database stores by hash.
func (c *lossFinder) checkInlineBlobs(ctx context.Context) error {
	return sqlrows.Each(ctx, c.db.QueryContext, inlineBlobsSQL, func(from scanner) error {
		var column, b []byte
		if err := from.Scan(&column, &b); err != nil {
			return err
		}

		var sum jobs.Value
		copy(sum[:], column)
		if sha512.Sum512(b) == sum {
			return nil
		}

		losses, err := BlobLosses(ctx, c.db, sum, lossReason(b))
		for _, l := range losses {
			if c.schema >= schemaSmallInRow && len(b) <= blobstore.SmallBytes {
				l.Role = RoleFile // small inputs are stored in the job's row, so the lost blob is an attached file
			}
			c.losses = append(c.losses, l)
		}
		return err
	}, blobstore.SmallBytes)
}

// checkParked lists the jobs that the node has parked because its own disk lost one of their blobs. Such a row has a
// zero boot, unlike one from the peer.
func (c *lossFinder) checkParked(ctx context.Context) error {
	ids, err := sqlrows.Collect(ctx, c.db.QueryContext, "SELECT id FROM parked WHERE boot = zeroblob(16)", scanID)
	for _, id := range ids {
		c.losses = append(c.losses, Loss{Job: id, Role: RoleAnyBlob, Reason: ReasonMissing})
	}
	return err
}

const blobUsersSQL = `
SELECT j.id, t.name, a.role = ?2, t.input IS a.sum
FROM names AS a JOIN jobs AS j ON j.n = a.n JOIN tasks AS t ON t.n = a.n WHERE a.sum = ?1`

// BlobLosses returns a Loss for each job that references a lost blob by hash.
func BlobLosses(ctx context.Context, db *sql.DB, sum jobs.Value, reason string) ([]Loss, error) {
	return sqlrows.Collect(ctx, db.QueryContext, blobUsersSQL, func(from scanner) (Loss, error) {
		var id []byte
		var isOutput, isInput bool
		l := Loss{Role: RoleFile, Reason: reason, Blob: sum}
		err := from.Scan(&id, &l.Name, &isOutput, &isInput)
		l.Job = idOf(id)
		switch {
		case isOutput:
			l.Role = RoleOutput
		case isInput:
			l.Role = RoleInput
		}
		return l, err
	}, sum[:], int(asOutput))
}

// lossReason returns why the stored bytes of a small blob do not match its hash.
func lossReason(stored []byte) string {
	if stored == nil {
		return ReasonMissing
	}
	return ReasonDamaged
}

func idOf(column []byte) (id jobs.ID) {
	copy(id[:], column)
	return id
}
