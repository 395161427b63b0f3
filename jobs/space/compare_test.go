package space

import (
	"cmp"
	"math"
	"math/rand/v2"
	"testing"
)

// The functions in this file are those that the package replaces, with their measurements as arguments.

func oldMargin(p Purpose, limit int64) int64 {
	return limit / 32 * map[Purpose]int64{NewJob: 2, FollowUp: 1}[p]
}

func oldAvailable(f Files, p Purpose, own int64) (left, maxBytes int64) {
	maxBytes = cmp.Or(f.MaxBytes, (f.Disk.Free+f.WALBytes+f.Bytes)/2)
	whole := maxBytes
	if spare := max(f.Disk.Free-f.Disk.Reserve(), 0); spare <= max(maxBytes-f.Bytes, 0) || p == Replica {
		whole = f.Bytes + spare
	}
	if f.Bytes != own {
		whole -= oldMargin(p, whole)
	}
	return max(whole-f.Bytes, 0), maxBytes
}

func oldIsCrowded(f Files) bool { return f.Disk.Free+3*(f.Bytes+f.DatabaseBytes) < f.Disk.Total/2 }

func oldQuota(f Files, p Purpose) (limit int64, isInReserve bool) {
	share := cmp.Or(f.MaxBytes, f.Disk.Total/2, math.MaxInt64) / 4
	left, maxBytes := oldAvailable(f, Output, 0)
	if left-oldMargin(p, maxBytes) >= maxBytes/4 {
		return share, false
	}
	if oldIsCrowded(f) {
		return maxBytes / 4, true
	}
	return share, true
}

func oldClientStop(f Files, used int64) int64 {
	limit, _ := oldQuota(f, NewJob)
	stop := limit - oldMargin(NewJob, limit)
	if left, maxBytes := oldAvailable(f, Output, 0); oldIsCrowded(f) {
		reserve := maxBytes / 4
		stop = min(stop, max(used+left-reserve-oldMargin(NewJob, maxBytes), reserve-oldMargin(NewJob, reserve)))
	}
	return stop
}

func oldIsNearLimit(used, left int64) bool { return used > 0 && left <= used/9 }

func oldDisk(d Disk, reusable, walRoom int64) (isFull, noOutputs, isShort bool) {
	reserve := d.Reserve()
	if d.Free+min(reusable-walRoom, reserve/2) >= reserve {
		return false, false, false
	}
	return true, d.Free+min(reusable, reserve/4) < reserve-reserve/4, d.Free < reserve/2
}

func TestLimits_equalTheOldOnes(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	upTo := func(n int64) int64 { return random.Int64N(n+1) >> (random.IntN(3) * random.IntN(8)) }
	for range 500_000 {
		total := 1<<16 + upTo(1<<(8+random.IntN(32)))
		f := Files{Disk: Disk{Total: total, Free: upTo(total)}, MaxBytes: upTo(2*total) * random.Int64N(2)}
		f.Bytes = upTo(total - f.Disk.Free)
		f.DatabaseBytes = upTo(total - f.Disk.Free - f.Bytes)
		f.WALBytes = upTo(total - f.Disk.Free - f.Bytes - f.DatabaseBytes)
		used, own := upTo(f.Bytes+f.DatabaseBytes), upTo(f.Bytes)*random.Int64N(2)
		check := func(what string, got, want any) {
			if got != want {
				t.Fatalf("%s: got %v, want %v for %+v, used %d, own %d", what, got, want, f, used, own)
			}
		}

		for p := NewJob; p <= Replica; p++ {
			left, _ := oldAvailable(f, p, own)
			check("left", f.Ladder().Left(p, own), left)
		}
		for p := NewJob; p <= Output; p++ {
			quota, _ := oldQuota(f, p)
			check("an input fits", used <= f.Quota(used, p), used <= quota-oldMargin(p, quota))
		}
		quota, isInReserve := oldQuota(f, Output)
		check("an output fits", !f.Client(used).Refuses(Output), !isInReserve || used <= quota)
		stop := oldClientStop(f, used)
		check("the client's stop", f.Client(used).Stop[NewJob], stop)
		check("the client's warning", f.Client(used).Warns(), oldIsNearLimit(used, stop-used))
		left, _ := oldAvailable(f, Output, 0)
		check("the files' warning", f.Ladder().Warns(), oldIsNearLimit(f.Bytes, left-oldMargin(NewJob, f.Bytes+left)))

		reusable, walRoom := upTo(f.DatabaseBytes), upTo(4<<20)
		l := f.Disk.Ladder(reusable, walRoom)
		isFull, noOutputs, isShort := oldDisk(f.Disk, reusable, walRoom)
		check("the disk", [...]bool{l.Refuses(NewJob), l.Refuses(Output), l.Refuses(Replica)}, [...]bool{isFull, noOutputs, isShort})
		check("the disk's warning", l.Warns(), f.Disk.Free < 2*f.Disk.Reserve())

		d := Disk{Inodes: uint64(upTo(1 << 24))}
		d.FreeInodes = uint64(upTo(int64(d.Inodes)))
		check("the inodes' warning", d.InodeLadder(used).Warns(), d.FreeInodes < min(d.Inodes/10, 100_000))
	}
}
