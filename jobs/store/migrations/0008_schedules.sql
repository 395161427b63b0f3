-- A failed or cancelled program job has an rseq too, its position among the ended jobs. The next
-- start numbers the existing ones. Phase 4 waits for the job's scheduled start. Both changes only
-- widen a CHECK, so no row is rewritten.
PRAGMA writable_schema = ON;
UPDATE sqlite_schema
SET sql = replace(sql, 'CHECK ((rseq IS NOT NULL) = (rank = 3))', 'CHECK ((rseq IS NOT NULL) = (rank = 3) OR rank IN (1, 2) AND kind IS NOT NULL)')
WHERE type = 'table' AND name = 'jobs';
UPDATE sqlite_schema
SET sql = replace(sql, 'CHECK (phase BETWEEN 0 AND 3)', 'CHECK (phase BETWEEN 0 AND 4)')
WHERE type = 'table' AND name = 'tasks';
PRAGMA writable_schema = RESET;
INSERT INTO meta (k, v) SELECT 'unnumbered_ends', 1 FROM tasks LIMIT 1;

-- The deadlines of one phase are found without reading those of another.
DROP INDEX tasks_due;
CREATE INDEX tasks_due ON tasks (phase, due) WHERE due IS NOT NULL;

-- How many open jobs of a kind are in phases 2 and 4.
ALTER TABLE kinds ADD COLUMN paused    INTEGER NOT NULL DEFAULT 0;
ALTER TABLE kinds ADD COLUMN scheduled INTEGER NOT NULL DEFAULT 0;
UPDATE kinds SET paused = p.jobs
FROM (SELECT kind, count(*) AS jobs FROM tasks WHERE phase = 2 AND due IS NOT NULL GROUP BY kind) AS p
WHERE p.kind = kinds.kind;
