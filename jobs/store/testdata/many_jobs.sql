-- Fills an empty database of schema 7 to 9 with one program job for each row of the table numbers (n). Of ten jobs,
-- four are ready, two wait for a retry, two have failed and two have completed. Every second job has a group. The
-- tasks' ages are stale, and the failures are counted under a literal key, as earlier releases left them.
INSERT INTO meta VALUES ('clean', 1);
INSERT INTO jobs (n, id, v1, iterations, origin, created_at, rank, result, err, done_at, home, lseq, rseq, rhash, owner, kind)
SELECT n, CAST(printf('%016d', n) AS BLOB), zeroblob(64), 1, 'a', 4e15 + n, rank, iif(rank = 3, zeroblob(64), NULL),
       iif(rank = 1, 'no user 7', NULL), iif(rank > 0, 4e15 + n, NULL), '', n, iif(rank = 3, n, NULL), n, 'ann', 'copy'
FROM (SELECT n, CASE WHEN n % 10 < 6 THEN 0 WHEN n % 10 < 8 THEN 1 ELSE 3 END AS rank FROM numbers);
INSERT INTO tasks (n, kind, owner, priority, phase, due, attempt, input, input_size, output_size, class, memory, info, tally, created_at, name)
SELECT n, kind, owner, 0, iif(rank > 0, 3, iif(n % 10 < 4, 0, 2)), iif(n % 10 < 4, NULL, 5e15), 1,
       CAST(printf('%064d', n) AS BLOB), 200, 0, 0, 0,
       printf('{"name":"job %d",%s"retries":3}', n, iif(n % 2, printf('"group":{"key":"customer %d"},', n * 7919 % 50021), '')),
       rank + 1, created_at + 1, 'job ' || n
FROM jobs;
INSERT INTO actions (n, action) SELECT n, CAST('{"kind":"copy"}' AS BLOB) FROM jobs;
INSERT INTO contents SELECT n, input, zeroblob(input_size) FROM tasks;
INSERT INTO names SELECT input, owner, n, 0, input_size FROM tasks;
INSERT INTO tallies
SELECT rank + 1, owner, '', '', kind, rank, coalesce(err, ''), count(*), 0, min(created_at), min(created_at), max(created_at)
FROM jobs GROUP BY rank;
INSERT INTO kinds (kind, open, failed, cancelled, completed, runs, seconds)
SELECT kind, sum(rank = 0), sum(rank = 1), 0, sum(rank = 3), 0, 0 FROM jobs;
