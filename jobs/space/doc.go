// Package space decides what a node stores, and what it deletes, as its disk fills. It takes measurements and flags,
// and returns the limits on each resource as a Ladder. Its callers only compare.
//
// A job must store its output before its input is freed. So new jobs stop first, and the work that relieves a limit last:
//
//	resource  delete early  warn            new jobs  follow-ups  outputs       the peer's
//	files     3/5 of room   9/10 of next    15/16     31/32       all           the reserve
//	client    3/4 of share  9/10 of next    15/16     31/32       last quarter  never
//	database  1/5 of disk   9/10 of next    limit     limit       never         never
//	disk      never         2 reserves free reserve   reserve     3/4 reserve   1/2 reserve
//	inodes    2/3           1/10 free       all       all         all           all
//
// The reserve is the free space that the disk keeps for rows. The room is what all blob files may take, and a client's
// share is a quarter of it on an empty disk. The last quarter of the room is for clients within their shares. A margin is
// the part of a limit that new jobs or follow-ups leave to outputs.
package space
