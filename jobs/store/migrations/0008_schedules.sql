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

-- An input or output of up to 4 KiB is stored in its job's row, and not by hash. The tables names
-- and contents keep the attached files and the references to larger blobs.
ALTER TABLE tasks ADD COLUMN small_input  BLOB;
ALTER TABLE tasks ADD COLUMN small_output BLOB;
UPDATE tasks SET small_input = (SELECT bytes FROM contents WHERE sum = input)
WHERE input_size BETWEEN 1 AND 4096
  AND EXISTS (SELECT 1 FROM names WHERE sum = input AND names.owner = coalesce(tasks.owner, '') AND names.n = tasks.n AND role <> 1);
UPDATE tasks SET small_output = (SELECT bytes FROM contents WHERE sum = output)
WHERE output_size BETWEEN 1 AND 4096
  AND EXISTS (SELECT 1 FROM names WHERE sum = output AND names.owner = coalesce(tasks.owner, '') AND names.n = tasks.n AND role = 1);
DELETE FROM names
WHERE size <= 4096 AND (role = 1 OR NOT EXISTS (SELECT 1 FROM tasks WHERE tasks.n = names.n AND instr(files, names.sum) > 0));
DELETE FROM contents WHERE NOT EXISTS (SELECT 1 FROM names WHERE names.sum = contents.sum);

-- tasks_due has the leased jobs too, and no search is for jobs without a name.
DROP INDEX tasks_leased;
DROP INDEX tasks_named;
DROP INDEX tasks_rare_name;
CREATE INDEX tasks_named     ON tasks (tally, name, created_at DESC) WHERE name <> '';
CREATE INDEX tasks_rare_name ON tasks (name)                         WHERE name <> '';

-- A pull returns only hash jobs. Program jobs have no home.
DROP INDEX jobs_pull;
DROP INDEX jobs_owner_pull;
CREATE INDEX jobs_pull       ON jobs (home, done_at)        WHERE rank = 3 AND pulled = 0 AND purged = 0 AND home <> '';
CREATE INDEX jobs_owner_pull ON jobs (owner, home, done_at) WHERE owner IS NOT NULL AND rank = 3 AND pulled = 0 AND purged = 0 AND home <> '';

-- A kind counts against the share of the owner of its first job, and is deleted with its last job.
ALTER TABLE kinds ADD COLUMN owner TEXT NOT NULL DEFAULT '';
DELETE FROM kinds WHERE open = 0 AND failed = 0 AND cancelled = 0 AND completed = 0;
UPDATE kinds SET owner = earliest.owner
FROM (SELECT kind, owner, min(began_at) FROM tallies GROUP BY kind) AS earliest
WHERE earliest.kind = kinds.kind;
