// Package space decides what a node stores, and what it deletes, as its disk fills. It takes measurements and flags,
// and returns the limits on each resource as a Ladder. Its callers only compare.
//
// A job must store its output before its input is freed. So new jobs stop first, and the work that relieves a limit last:
//
//	                                  refuse      refuse        refuse        refuse the
//	resource    delete early  warn    new jobs    follow-ups    outputs       peer's data
//	files       3/5           27/32   15/16       31/32         1             at the reserve  of the room
//	a client    3/4           27/32   15/16       last quarter  last quarter  never           of its share
//	database    4/5           9/10    1           1             never         never           of --max-store-bytes
//	free space  never         2       1           1             3/4           1/2             of the reserve
//	inodes      2/3           9/10    1           1             1             1               of those left to the store
//
// The terms are these:
//
//   - The reserve is the free space that the disk keeps for rows.
//   - The room is what all blob files may take, and the inputs above 4 KiB that the database stores instead.
//   - A client's share is a quarter of the room on an empty disk.
//   - The last quarter of the room is for clients within their shares.
//   - A margin is the part of a limit that new jobs or follow-ups leave to outputs.
//
// A child job is a follow-up, except that --max-store-bytes never refuses it, since its parent could then never end.
//
// The history also yields at a fifth of the disk, but never for a lack of free space or free inodes. Other programs cause
// that too, and it often passes, whereas a deletion is final. So the warning may come first.
//
// A threshold that concerns only one task reads better beside it. So jobs/store/backup has the budget of a backup folder,
// jobs/store has the thresholds of compaction, background deletion and the file's growth, and node/service/status has the forecast.
//
// An output that is refused for jobs.MaxOutputWait fails its job. Two alternatives were rejected:
//
//   - Waiting longer would let one client block shared workers, keep a fleet billing, and deadlock behind large inputs.
//   - Keeping room for each open job's output would refuse backlogs that run today.
package space
