package backup

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/sqlrows"
)

// unpack copies the database of a backup to part, passes the blob files to sink, and verifies everything.
// Damage is an error unless it is confined to blobs.
func unpack(ctx context.Context, src *source, part *os.File, sink blobSink) (Report, error) {
	h := sha256.New()
	in := contextReader{ctx, src.body}
	if _, err := io.CopyN(io.MultiWriter(part, h), in, src.databaseBytes); err == io.EOF {
		return Report{}, fmt.Errorf("the database in %s is damaged: its header has an invalid size", src.name)
	} else if err != nil {
		return Report{}, fmt.Errorf("copy the database out of %s: %w", src.name, err)
	}
	found := verification{databaseSHA256: hex.EncodeToString(h.Sum(nil))}
	db, err := openImmutable(part.Name())
	if err != nil {
		return Report{}, fmt.Errorf("restore: %w", err)
	}
	defer db.Close()
	var r Report
	if found.inDatabase, err = checkDatabase(ctx, &r.Info, db); err != nil {
		return Report{}, fmt.Errorf("the database in %s is damaged: %w", src.name, err)
	}
	blobs := &blobReader{in: in, hash: h, sink: sink}
	// Read blobs only if the database references some. An earlier schema does not even have the table that readAll
	// queries.
	if r.Lacking > 0 {
		err = blobs.readAll(ctx, db, r.Lacking-src.want.Contents)
	}
	if err == nil {
		err = expectEOF(in)
	}
	if err != nil {
		return Report{}, fmt.Errorf("copy the inputs and outputs out of %s: %w", src.name, err)
	}

	want := src.want
	r.MadeAt = want.MadeAt
	r.Bytes = want.Bytes
	r.SHA256 = want.SHA256
	r.Contents, r.ContentBytes = blobs.count, blobs.bytes
	r.Lacking -= blobs.count
	// These are not in the trailer.
	want.Lacking = r.Lacking
	want.Settings, want.OpenSettings = r.Settings, r.OpenSettings
	if r.Info != want.Info {
		return Report{}, fmt.Errorf("%s is damaged: it does not match its trailer: found %+v, want %+v", src.name, r.Info, want.Info)
	}
	found.damagedFiles = len(blobs.damaged)

	h.Write(src.line)
	r.IsDamaged = blobs.damagedHeaders > 0
	if got := hex.EncodeToString(h.Sum(nil)); got != want.SHA256 {
		if err := found.explainMismatch(ctx, db, want); err != nil {
			return Report{}, fmt.Errorf("%s is damaged: its SHA-256 is %s and should be %s: %w", src.name, got, want.SHA256, err)
		}
		r.IsDamaged = true
		r.IsUnproven = want.DatabaseSHA256 == ""
	}

	countLosses(&r.Info, found.inDatabase)
	for _, c := range blobs.damaged {
		r.Lacking++
		r.Contents--
		r.ContentBytes -= c.Size
	}
	lostFiles, err := blobs.losses(ctx, db)
	if err != nil {
		return Report{}, fmt.Errorf("list the jobs without their blobs: %w", err)
	}
	r.Lost = append(found.inDatabase, lostFiles...)
	return r, nil
}

// checkDatabase checks the structure of a database, fills in b's counts, and returns the losses inside it.
// It sets b.Lacking to the number of blob files that the database references.
func checkDatabase(ctx context.Context, b *Info, db *sql.DB) ([]LostBlob, error) {
	if err := readInfo(ctx, b, db, "integrity_check"); err != nil {
		return nil, err
	}
	return store.FindLosses(ctx, db, b.Schema)
}

// expectEOF returns an error if anything follows the last blob.
func expectEOF(in io.Reader) error {
	switch _, err := io.ReadFull(in, make([]byte, 1)); err {
	case io.EOF:
		return nil
	case nil:
		return errBlobList
	default:
		return err
	}
}

// verification holds the results of reading a backup.
type verification struct {
	databaseSHA256 string
	inDatabase     []LostBlob // the losses inside the database, as opposed to blob files
	damagedFiles   int
}

var errNotOnlyBlobs = errors.New("the damage is not confined to inputs and outputs; use another backup")

// explainMismatch returns nil if damaged blobs explain why a backup does not match its checksum, and
// nothing else is damaged.
func (f *verification) explainMismatch(ctx context.Context, db *sql.DB, want description) error {
	var isExplained bool
	switch want.DatabaseSHA256 {
	case f.databaseSHA256:
		isExplained = f.damagedFiles > 0
	case "": // a backup made up to 0.3.0 has no checksum of the database, so rely on the hashes stored in it
		hasDamagedJob := slices.ContainsFunc(f.inDatabase, func(l LostBlob) bool { return !l.IsBlob() })
		hasDamagedBlob := f.damagedFiles > 0 || slices.ContainsFunc(f.inDatabase, func(l LostBlob) bool { return l.Reason == store.ReasonDamaged })
		isExplained = hasDamagedBlob && !hasDamagedJob
	default:
		rows, err := hashRows(ctx, db)
		if err != nil {
			return err
		}
		isExplained = rows == want.RowsSHA256 && len(f.inDatabase) > want.DatabaseLosses
	}
	if !isExplained {
		return errNotOnlyBlobs
	}
	return nil
}

const (
	tablesSQL = `SELECT name FROM sqlite_schema WHERE type = 'table' ORDER BY name`
	// hashedColumnsSQL lists the columns of a table, except those with the bytes of small blobs.
	hashedColumnsSQL = `
SELECT format('"%w"', name) FROM pragma_table_info(?1)
WHERE ?1 || '.' || name NOT IN ('contents.bytes', 'tasks.small_input', 'tasks.small_output') ORDER BY cid`
)

// hashRows returns the SHA-256 of the schema and of all values in a database, except the small blobs,
// which have their own hashes. Without program jobs there are no blobs, and the result is "". Backups
// store the result, so the encoding must not change.
func hashRows(ctx context.Context, db *sql.DB) (string, error) {
	tables, err := sqlrows.Collect(ctx, db.QueryContext, tablesSQL, sqlrows.Column[string])
	if err != nil || !slices.Contains(tables, "tasks") {
		return "", err
	}
	var hasTasks bool
	if err := db.QueryRowContext(ctx, "SELECT EXISTS (SELECT 1 FROM tasks)").Scan(&hasTasks); err != nil || !hasTasks {
		return "", err
	}
	h := sha256.New()
	for _, table := range append(tables, "sqlite_schema") {
		if err := writeTable(ctx, h, db, table); err != nil {
			return "", fmt.Errorf("read the table %s: %w", table, err)
		}
	}
	return hex.EncodeToString(h.Sum(nil)), nil
}

// writeTable writes the name of a table and its hashed values, each after its length.
func writeTable(ctx context.Context, w io.Writer, db *sql.DB, table string) error {
	columns, err := sqlrows.Collect(ctx, db.QueryContext, hashedColumnsSQL, sqlrows.Column[string], table)
	if err != nil {
		return err
	}
	if _, err := io.WriteString(w, table); err != nil {
		return err
	}
	values, targets := make([]sql.RawBytes, len(columns)), make([]any, len(columns))
	for i := range values {
		targets[i] = &values[i]
	}
	var buf []byte
	query := fmt.Sprintf("SELECT %s FROM %q NOT INDEXED", strings.Join(columns, ", "), table)
	return sqlrows.Each(ctx, db.QueryContext, query, func(r sqlrows.Scanner) error {
		if err := r.Scan(targets...); err != nil {
			return err
		}
		buf = buf[:0]
		for _, v := range values {
			buf = binary.AppendUvarint(buf, uint64(len(v)))
			buf = append(buf, v...)
		}
		_, err := w.Write(buf)
		return err
	})
}
