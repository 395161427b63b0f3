-- Phase 5 waits for another job of its group. This only widens a CHECK, so no row is rewritten.
PRAGMA writable_schema = ON;
UPDATE sqlite_schema
SET sql = replace(sql, 'CHECK (phase BETWEEN 0 AND 4)', 'CHECK (phase BETWEEN 0 AND 5)')
WHERE type = 'table' AND name = 'tasks';
PRAGMA writable_schema = RESET;
ALTER TABLE kinds ADD COLUMN held INTEGER NOT NULL DEFAULT 0;
CREATE INDEX tasks_held ON tasks (kind) WHERE phase = 5;

-- A job that its group releases joins the back of the queue: turn replaces its row number in the order
-- of the ready jobs. The shift leaves room for turns between two row numbers.
ALTER TABLE tasks ADD COLUMN turn INTEGER;
DROP INDEX tasks_ready;
DROP INDEX tasks_ready_owner;
DROP INDEX tasks_ready_any;
CREATE INDEX tasks_ready       ON tasks (kind, class, priority DESC, coalesce(turn, n << 16))        WHERE phase = 0;
CREATE INDEX tasks_ready_owner ON tasks (owner, kind, class, priority DESC, coalesce(turn, n << 16)) WHERE phase = 0 AND owner IS NOT NULL;
CREATE INDEX tasks_ready_any   ON tasks (owner, class, priority DESC, coalesce(turn, n << 16))       WHERE phase = 0 AND owner IS NOT NULL;
CREATE INDEX tasks_turn        ON tasks (turn)                                                       WHERE phase = 0 AND turn IS NOT NULL;

-- One row for each open job that has a group, derived from its task. owner is '' for none. state: 0 ready
-- or leased, 1 parallel, 2 held or waiting for its next attempt, 3 scheduled. unique_kind is the kind of
-- a unique job that was never leased.
CREATE TABLE members (
  owner       TEXT    NOT NULL,
  key         TEXT    NOT NULL,
  state       INTEGER NOT NULL CHECK (state BETWEEN 0 AND 3),
  place       INTEGER NOT NULL,
  id          BLOB    NOT NULL CHECK (length(id) = 16),
  n           INTEGER NOT NULL,
  unique_kind TEXT,
  PRIMARY KEY (owner, key, state, place, id)
) WITHOUT ROWID, STRICT;
CREATE INDEX members_unique ON members (owner, key, unique_kind, place, id) WHERE unique_kind IS NOT NULL;
