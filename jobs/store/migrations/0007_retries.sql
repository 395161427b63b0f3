-- How often a job was tried again after it had failed; the kind of one that is no chain of
-- hashes, NULL for chains; and its mark: 1 its input was only on a disk that is gone, 2 its
-- output is not kept any more. ALTER TABLE would read
-- every row of a STRICT table; what a row says without the column is its default,
-- so the declaration is all there is to change. See "Making Other Kinds Of Table
-- Schema Changes" in SQLite's documentation of ALTER TABLE.
PRAGMA writable_schema = ON;
UPDATE sqlite_schema
SET sql = replace(sql, 'CHECK (restarts >= 0)', 'CHECK (restarts >= 0), retries INTEGER NOT NULL DEFAULT 0 CHECK (retries >= 0), kind TEXT CHECK (kind IS NULL OR length(kind) BETWEEN 1 AND 63), mark INTEGER NOT NULL DEFAULT 0 CHECK (mark BETWEEN 0 AND 2)')
WHERE type = 'table' AND name = 'jobs';
PRAGMA writable_schema = RESET;

-- The whole of what a key got, results of both homes, as both nodes know it; else
-- what this node alone handed out for it, for a peer of an earlier release.
ALTER TABLE pulls ADD COLUMN whole_list INTEGER NOT NULL DEFAULT 0 CHECK (whole_list IN (0, 1));

-- A pair is upgraded one node after the other: the peer is of the release before.
INSERT INTO meta (k, v) SELECT 'older_peer', 1 FROM peers LIMIT 1;

-- What a job of a kind has besides its row; n is that of the row, whose home is '',
-- since no node computes it. phase: 0 a worker may lease it, 1 leased, 2 waits for
-- its next try, 3 ended. due: until when it is leased, or waits; when its contents
-- expire. attempt counts the leases. files has the sums of the files that come along.
-- class sums up what a worker must have, see jobs.Needs, and memory is that exactly. info
-- is JSON, see jobs.Task.
CREATE TABLE tasks (
  n           INTEGER PRIMARY KEY,
  kind        TEXT    NOT NULL,
  owner       TEXT,
  priority    INTEGER NOT NULL,
  phase       INTEGER NOT NULL CHECK (phase BETWEEN 0 AND 3),
  due         INTEGER,
  attempt     INTEGER NOT NULL,
  input       BLOB    CHECK (input IS NULL OR length(input) = 64), -- NULL: empty
  input_size  INTEGER NOT NULL,
  output      BLOB    CHECK (output IS NULL OR length(output) = 64),
  output_size INTEGER NOT NULL,
  files       BLOB    CHECK (files IS NULL OR length(files) > 0 AND length(files) % 64 = 0),
  class       INTEGER NOT NULL,
  memory      INTEGER NOT NULL,
  info        TEXT    NOT NULL,
  tally       INTEGER NOT NULL DEFAULT 0, -- these three are for lists
  created_at  INTEGER NOT NULL DEFAULT 0,
  name        TEXT    NOT NULL DEFAULT '' COLLATE NOCASE
) STRICT;
CREATE INDEX tasks_ready       ON tasks (kind, class, priority DESC, n)        WHERE phase = 0;
CREATE INDEX tasks_ready_owner ON tasks (owner, kind, class, priority DESC, n) WHERE phase = 0 AND owner IS NOT NULL;
CREATE INDEX tasks_ready_any   ON tasks (owner, class, priority DESC, n)       WHERE phase = 0 AND owner IS NOT NULL;
CREATE INDEX tasks_leased      ON tasks (n)                                    WHERE phase = 1;
CREATE INDEX tasks_due         ON tasks (due)                                  WHERE due IS NOT NULL;
CREATE INDEX tasks_listed      ON tasks (tally, created_at);
CREATE INDEX tasks_named       ON tasks (tally, name, created_at DESC);
CREATE INDEX tasks_rare_name   ON tasks (name);

-- A tally counts the jobs of kinds that no filter tells apart but by name and time, and is
-- kept by the transactions that change them. '' is none. bytes are those of the outputs.
CREATE TABLE tallies (
  id       INTEGER PRIMARY KEY,
  owner    TEXT    NOT NULL,
  run      TEXT    NOT NULL,
  label    TEXT    NOT NULL,
  kind     TEXT    NOT NULL,
  rank     INTEGER NOT NULL,
  error    TEXT    NOT NULL,
  jobs     INTEGER NOT NULL DEFAULT 0,
  bytes    INTEGER NOT NULL DEFAULT 0,
  began_at INTEGER NOT NULL, -- when the first came in
  first_at INTEGER NOT NULL, -- when the first and the last came to this rank
  last_at  INTEGER NOT NULL,
  UNIQUE (owner, run, label, kind, rank, error)
) STRICT;

-- What such a job does, in canonical JSON, and the end of what its program said.
CREATE TABLE actions (
  n      INTEGER PRIMARY KEY,
  action BLOB    NOT NULL,
  stderr BLOB
) STRICT;

-- Which job needs which content: role 0 its input and files, 1 its output, 2 the input
-- and files of a failed one, in case it is tried again. A content is kept as long as it has
-- a row here: in this database if it is small, else as a file. owner is '' for none.
CREATE TABLE names (
  sum   BLOB    NOT NULL CHECK (length(sum) = 64),
  owner TEXT    NOT NULL,
  n     INTEGER NOT NULL,
  role  INTEGER NOT NULL CHECK (role BETWEEN 0 AND 2),
  size  INTEGER NOT NULL,
  PRIMARY KEY (sum, owner, n, role)
) WITHOUT ROWID, STRICT;
CREATE TABLE contents (
  n     INTEGER PRIMARY KEY,
  sum   BLOB    NOT NULL UNIQUE CHECK (length(sum) = 64),
  bytes BLOB    NOT NULL
) STRICT;

-- How many jobs a kind has in each rank, kept by the transactions that change them,
-- how many runs gave an output, and their seconds.
CREATE TABLE kinds (
  kind      TEXT    PRIMARY KEY,
  open      INTEGER NOT NULL,
  failed    INTEGER NOT NULL,
  cancelled INTEGER NOT NULL,
  completed INTEGER NOT NULL,
  runs      INTEGER NOT NULL,
  seconds   REAL    NOT NULL
) WITHOUT ROWID, STRICT;

-- The last version that the peer sent of a job whose content is not here yet: the row in
-- effect stays until it is. A node without a peer has none.
CREATE TABLE parked (
  id   BLOB PRIMARY KEY CHECK (length(id) = 16),
  boot BLOB NOT NULL CHECK (length(boot) = 16), -- of the peer, zero for a row of this node's own that has lost its file
  row  TEXT NOT NULL                            -- JSON, see jobs.Row
) WITHOUT ROWID, STRICT;
