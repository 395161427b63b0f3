package space

import (
	"cmp"

	"workmanager/jobs"
)

// Files has the measurements that limit the blob files and each client's bytes.
type Files struct {
	Disk          Disk
	MaxBytes      int64 // --max-content-bytes, or 0
	Bytes         int64 // of the files, with partial uploads and the inputs that count towards InlineLimit
	DatabaseBytes int64 // only Quota and Client need it
	// WALBytes counts as free. Otherwise the WAL of a backlog's completions would lower the room, and take the margin from
	// their outputs.
	WALBytes int64
}

// Max returns the room unless the disk is smaller: MaxBytes, or half of the space that is free or holds files.
func (f Files) Max() int64 { return cmp.Or(f.MaxBytes, (f.Disk.Free+f.WALBytes+f.Bytes)/2) }

// IsDiskBound reports whether the disk limits the room, so that raising MaxBytes would not help.
func (f Files) IsDiskBound() bool { return f.Disk.Spare() <= max(f.Max()-f.Bytes, 0) }

// Ladder returns the limits on the bytes of all files. The peer's may exceed the room, or the pair could deadlock: a job
// stays open here until its output is stored, and its input is freed only when it ends.
func (f Files) Ladder() Ladder {
	onDisk, room := f.Bytes+f.Disk.Spare(), f.Max()
	if f.IsDiskBound() {
		room = onDisk
	}
	l := RoomLadder(f.Bytes, room)
	l.Stop[Replica] = onDisk
	return l
}

// maxInlineBytes bounds the medium inputs in the database, which every purge reads.
const maxInlineBytes = 128 << 20

// InlineLimit returns the bytes of medium inputs that the database may store instead of files. Their pages do not
// become free space as soon as their jobs end, so they take no more than the margin that new jobs leave to outputs.
func (f Files) InlineLimit() int64 {
	return min(maxInlineBytes, NewJob.margin(f.Ladder().Stop[Output]))
}

// RoomLadder returns the limits on files that have the given room, such as the peer's.
func RoomLadder(used, room int64) Ladder {
	l := Ladder{Used: used, DeleteEarly: fraction(room, 3.0/5)} // before the last quarter, where a quota may drop
	for p := range l.Stop {
		l.Stop[p] = room - Purpose(p).margin(room)
	}
	l.Warn = WarnBefore(l.Stop[NewJob])
	return l
}

// BackupLimit returns the bytes of files beyond which they are deleted early because backups, which hold them too, would
// soon fail. rows is the size that the database keeps. MaxBytes disables this limit.
func (f Files) BackupLimit(rows int64) int64 {
	if f.Disk.Total == 0 || f.MaxBytes != 0 {
		return Never
	}
	return fraction((f.Disk.Total-f.Disk.BackupHeadroom())/Copies, BackupFraction*Copies) - rows
}

// share returns a client's part of the room on an empty disk. So a backup does not lower it.
func (f Files) share() int64 { return cmp.Or(f.MaxBytes, f.Disk.Total/2, Never) / jobs.CallerShare }

// untilLastQuarter returns the bytes that p may add to the files before they reach the last quarter, less its margin.
// It is negative beyond that point.
func (f Files) untilLastQuarter(p Purpose) int64 {
	return f.Ladder().Left(Output, 0) - f.Max()/jobs.CallerShare - p.margin(f.Max())
}

// IsInLastQuarter reports whether the files have reached the last quarter, less the margin of p.
func (f Files) IsInLastQuarter(p Purpose) bool { return f.untilLastQuarter(p) < 0 }

// atLastQuarter returns what a client who has used bytes would have once it has filled the files up to that point. It
// returns 0 beyond it.
func (f Files) atLastQuarter(used int64, p Purpose) int64 {
	if f.IsInLastQuarter(p) {
		return 0
	}
	return used + f.untilLastQuarter(p)
}

// Quota returns the bytes that a client who has used may fill with inputs for p. That is its share, except on a disk
// where other files than the store and its backups take more than half. There, one share could leave other clients
// nothing, so in the last quarter a client gets only a quarter of the present room. With the margin of a new job, that
// begins when the room is 69% full.
func (f Files) Quota(used int64, p Purpose) int64 {
	share, quarter := f.share(), f.Max()/jobs.CallerShare
	if isCrowded := f.Disk.Free+Copies*(f.Bytes+f.DatabaseBytes) < f.Disk.Total/2; isCrowded {
		return min(share-p.margin(share), max(f.atLastQuarter(used, p), quarter-p.margin(quarter)))
	}
	return share - p.margin(share)
}

// Client returns the limits on the inputs, files and outputs of a client who has used bytes, also in rows. Outputs may
// exceed its quota up to the last quarter, since their size is not known in advance and computing them was expensive.
// So may follow-ups, or the outputs of a chain's first steps would stop the later ones.
func (f Files) Client(used int64) Ladder {
	l := Ladder{Used: used}
	l.Stop[NewJob] = f.Quota(used, NewJob)
	// Any caller may mark a follow-up, so its bytes in rows count too, as if they were files.
	l.Stop[FollowUp] = max(f.Quota(used, FollowUp), f.atLastQuarter(min(used, f.Bytes), FollowUp))
	l.Stop[Output] = max(f.Quota(used, Output), f.atLastQuarter(used, Output))
	l.Stop[Replica] = Never

	l.DeleteEarly = min(fraction(f.share(), 3.0/4), fraction(l.Stop[NewJob], 4.0/5)) // they differ only if the quota drops
	l.Warn = WarnBefore(l.Stop[NewJob])
	return l
}

// InputStop returns the limit on a client who adds size bytes of inputs for p. It has used bytes, of which own belong to
// the same request.
func (f Files) InputStop(p Purpose, used, own, size int64) int64 {
	return max(f.Client(used + size).Stop[p], f.Quota(used+size, p.effective(used, own)))
}
