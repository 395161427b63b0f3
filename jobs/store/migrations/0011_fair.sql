-- lane identifies the owner and label of a job in a fair kind, and is otherwise NULL or stale. It is not replicated.
-- ALTER TABLE would check every row of a STRICT table, so only the declaration is changed.
PRAGMA writable_schema = ON;
UPDATE sqlite_schema SET sql = replace(sql, 'group_key TEXT', 'group_key TEXT, lane INTEGER') WHERE type = 'table' AND name = 'tasks';
PRAGMA writable_schema = RESET;
CREATE INDEX tasks_fair ON tasks (kind, class, priority DESC, lane, coalesce(turn, n << 16)) WHERE phase = 0 AND lane IS NOT NULL;
