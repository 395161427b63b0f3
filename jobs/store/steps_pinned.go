package store

import (
	"context"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
)

// pinnedSQL selects the fields of Pinned. ?1 is the largest size of a blob that counts as no file.
const pinnedSQL = `
SELECT coalesce(sum(files), 0), coalesce(max(bytes) FILTER (WHERE owner <> ''), 0) FROM (
  SELECT owner, sum(size) AS bytes, sum(size) FILTER (WHERE size > ?1) AS files FROM (
    SELECT DISTINCT t.owner, iif(t.output IS NULL, t.input_size, t.output_size) AS size,
      iif(max(t.input_size, t.output_size) > ?1, coalesce(t.output, t.input), t.n)
    FROM (` + openFamiliesSQL + `) AS f
    CROSS JOIN jobs AS p ON p.id = unhex(CAST(substr(f.action, -38, 36) AS TEXT), '-') AND +p.rank = 0 /* open */
    CROSS JOIN jobs AS j ON j.id = p.id OR j.id > f.family AND j.id < CAST(f.family || x'84' AS BLOB)
    CROSS JOIN tasks AS t ON t.n = j.n AND (t.output IS NOT NULL OR j.n = p.n OR t.kind = '` + jobs.StepKind + `')
  ) GROUP BY owner
)`

// Pinned has the bytes that open jobs with steps keep until they end: their inputs, their values, and their children's outputs.
type Pinned struct {
	Files  int64 // that count against the room for files
	Client int64 // of the client that has the most
}

// Pinned measures what open jobs with steps keep. It reads all rows of their families.
func (s *Steps) Pinned(ctx context.Context) (p Pinned, _ error) {
	err := s.read.QueryRowContext(ctx, pinnedSQL, blobstore.SmallBytes).Scan(&p.Files, &p.Client)
	return p, s.readError("measure the values of steps", err)
}
