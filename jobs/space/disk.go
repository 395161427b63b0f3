package space

import (
	"cmp"
	"math"
)

const (
	// historyDivisor gives the part of the disk beyond which the database's history yields to new jobs. The rest is for
	// blobs, a backup and its successor, and the days on which the peer is down.
	historyDivisor = 5
	// newJobsDivisor gives the part of --max-store-bytes that the history leaves to new jobs.
	newJobsDivisor = 5
	// lowFreeBytes is the free space below which even a large disk is low.
	lowFreeBytes = 1 << 30
	// Copies is how often the disk must hold the data: the store, a backup and its successor.
	Copies = 3
	// BackupFraction is the part of the disk that the data may take beside two backups and the blobs that arrive meanwhile.
	BackupFraction = 0.9 / Copies
)

// Disk describes a file system, in bytes.
type Disk struct {
	Free  int64 // available to unprivileged users
	Total int64
	// Inodes is 0 if the number of files has no limit.
	Inodes, FreeInodes uint64
}

// Reserve returns the bytes kept for outputs in rows, the peer's rows and SQLite's WAL: 2% of the disk, at most 256 MiB.
func (d Disk) Reserve() int64 { return min(d.Total/50, 256<<20) }

// Spare returns the free bytes beyond the reserve.
func (d Disk) Spare() int64 { return max(d.Free-d.Reserve(), 0) }

// IsLow reports whether less than a tenth of the disk, and less than 1 GiB, is free. Doctor warns of that. It is run by
// hand, so it warns before the Ladder, whose warning raises an alert.
func (d Disk) IsLow() bool { return d.Free < min(d.Total/10, lowFreeBytes) }

// IsShortForBackups reports whether free bytes are low, or too few for the backups of a database that holds used bytes.
func IsShortForBackups(free, used int64) bool { return free < max((Copies-1)*used, lowFreeBytes) }

// DatabaseRoom returns the size at which a database file that now has fileBytes reaches the reserve.
func (d Disk) DatabaseRoom(fileBytes int64) int64 { return fileBytes + d.Free - d.Reserve() }

// TotalFor returns the size that the disk needs to keep a history of that many bytes, with its backups.
func (d Disk) TotalFor(history float64, fileBytes int64) float64 {
	others := float64(d.Total - d.DatabaseRoom(fileBytes))
	return max(historyDivisor*history, others+Copies*history)
}

// StoreLimitFor returns what --max-store-bytes must leave beside the WAL to keep a history of that many bytes.
func StoreLimitFor(history float64) float64 { return history * newJobsDivisor / (newJobsDivisor - 1) }

// CanRaise reports whether the disk has the space for a room in which files, with the arriving bytes, cause no warning.
func (d Disk) CanRaise(files Ladder, arriving int64) bool {
	aboveWarning := files.Used / (warnDivisor - 1)
	return d.Spare() > files.Left(Output, 0)+arriving+aboveWarning
}

// BackupHeadroom returns the bytes that a backup leaves free on the node's disk, so that the node still accepts jobs.
func (d Disk) BackupHeadroom() int64 { return 2 * d.Reserve() }

// Ladder returns the limits on rows. reusable is the free bytes inside the database file. Those may make up only part of
// the reserve, because the WAL cannot use them. walGrowth is what a truncated WAL will take again.
func (d Disk) Ladder(reusable, walGrowth int64) Ladder {
	r := d.Reserve()
	jobs := d.Total - r + min(reusable-walGrowth, r/2)
	outputs := max(d.Total-r+r/4+min(reusable, r/4), jobs)
	warn := min(d.Total-2*r, jobs) // on a small disk, the WAL exceeds the reserve
	return Ladder{Used: d.Total - d.Free, DeleteEarly: Never, Warn: warn, Stop: [...]int64{jobs, jobs, outputs, d.Total - r/2}}
}

// KeepFree returns the bytes that the database file must leave free when it grows in a commit. The Ladder is checked
// beforehand, but one large batch of new jobs must not take the outputs' part of the reserve, nor any commit the WAL's.
func (d Disk) KeepFree(hasNewJobs bool) int64 {
	if hasNewJobs {
		return d.Reserve() - d.Reserve()/8
	}
	return min(d.Reserve()/4, 8<<20)
}

// MaxWAL returns the size beyond which the WAL is truncated, so that it does not take the outputs' part of the reserve.
func (d Disk) MaxWAL() int64 {
	if d.Free >= d.Reserve() {
		return Never
	}
	return d.Reserve() / 16
}

// InodeLadder returns the limits on the inodes of a store that has that many files.
func (d Disk) InodeLadder(files int64) Ladder {
	if d.Inodes == 0 {
		return unlimited(files)
	}
	all := files + int64(min(d.FreeInodes, math.MaxUint32))
	warn := all - int64(min(d.Inodes/10, 100_000)) // on a large disk, a tenth would warn too early
	return Ladder{Used: files, DeleteEarly: fraction(all, 2.0/3), Warn: warn, Stop: [...]int64{all, all, all, all}}
}

// DatabaseLadder returns the limits on a database whose pages hold used bytes. maxBytes is --max-store-bytes, or 0.
// The history may take four fifths of what the WAL leaves of that.
func (d Disk) DatabaseLadder(used, maxBytes, walBytes int64) Ladder {
	l := unlimited(used)
	l.DeleteEarly = cmp.Or(d.Total/historyDivisor, Never)
	if maxBytes > 0 {
		limit := max(maxBytes-walBytes, 0)
		l.DeleteEarly = min(l.DeleteEarly, limit/newJobsDivisor*(newJobsDivisor-1))
		l.Warn, l.Stop[NewJob], l.Stop[FollowUp] = WarnBefore(limit), limit, limit
	}
	return l
}
