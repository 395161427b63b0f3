package store

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"workmanager/jobs/disk"
	"workmanager/jobs/purpose"
	"workmanager/jobs/store/internal/datadir"
)

// Gauge is the use of a resource and its limit. The zero Gauge means that no limit is known.
type Gauge struct{ Used, Limit int64 }

// Pressure shows how close the blobs are to the limits at which jobs are refused.
type Pressure struct {
	Client Gauge // the bytes of the client that has the most, and its quota
	Files  Gauge // the bytes of all blob files, and the room for them
	Inodes Gauge // the number of the store's files, and that number plus the free inodes

	ClientStop int64 // the value of Client.Used at which that client's new inputs are refused
}

// Pressure measures the blobs. It does not wait for the writer.
func (s *Blobs) Pressure() Pressure {
	var p Pressure
	p.Client.Limit, _ = s.quota(purpose.NewJob)
	p.ClientStop = p.Client.Limit - purpose.NewJob.Margin(p.Client.Limit)
	for _, owner := range s.owners() {
		p.Client.Used = max(p.Client.Used, s.committedBytes(owner))
	}
	space, err := s.files.Space()
	if err != nil {
		return p
	}

	left, maxBytes := s.files.RoomOn(space)
	if s.isCrowded(space) { // the quota drops when inputs reach the reserve
		reserve := maxBytes / shareDivisor
		atReserve := p.Client.Used + left - reserve - purpose.NewJob.Margin(maxBytes)
		p.ClientStop = min(p.ClientStop, max(atReserve, reserve-purpose.NewJob.Margin(reserve)))
	}

	p.Files.Used = s.files.Bytes()
	p.Files.Limit = p.Files.Used + left
	if space.Inodes > 0 {
		used := s.files.Count() + 1 // the database
		p.Inodes = Gauge{used, used + int64(min(space.FreeInodes, math.MaxUint32))}
	}
	return p
}

// owners returns the clients that have blobs or pending uploads, sorted.
func (s *Blobs) owners() []string {
	s.w.refs.usageMu.Lock()
	owners := slices.Collect(maps.Keys(s.w.refs.usage))
	s.w.refs.usageMu.Unlock()
	s.uploads.mu.Lock()
	defer s.uploads.mu.Unlock()
	for owner := range s.uploads.of {
		if owner != "" {
			owners = append(owners, owner)
		}
	}
	slices.Sort(owners)
	return slices.Compact(owners)
}

// committedBytes is refWriter.bytesOf for callers outside the writer.
func (s *Blobs) committedBytes(owner string) int64 {
	pending := s.uploads.bytes(owner)
	s.w.refs.usageMu.Lock()
	defer s.w.refs.usageMu.Unlock()
	return s.w.refs.usage[owner] + pending
}

// share returns a client's share of the room that blobs have on an empty disk.
func (s *Blobs) share(space disk.Space) int64 {
	return cmp.Or(s.opt.Limits.ContentBytes, space.Total/2, math.MaxInt64) / shareDivisor
}

// quota returns the bytes that a client may have now, and whether the blobs use part of the reserve. The quota is the
// share, except on a disk that is mostly taken by other files. There, one share could leave other clients nothing.
// The reserve begins earlier by the margin of p, so that outputs still fit when the quota for inputs drops.
func (s *Blobs) quota(p purpose.Purpose) (limit int64, isInReserve bool) {
	space, err := s.files.Space()
	if err != nil {
		return s.share(disk.Space{}), false // writing a file will report the error
	}
	left, maxBytes := s.files.RoomOn(space)
	reserve := maxBytes / shareDivisor
	if left-p.Margin(maxBytes) >= reserve {
		return s.share(space), false
	}
	if s.isCrowded(space) {
		return reserve, true
	}
	return s.share(space), true
}

// isCrowded reports whether other files than the store and its backups take more than half of the disk.
func (s *Blobs) isCrowded(space disk.Space) bool {
	data := s.files.Bytes() + datadir.FileSize(s.dir, datadir.Database)
	return space.Free+diskCopies*data < space.Total/2
}

// diskCopies is how often the disk must hold the data: the store, a backup and its successor.
const diskCopies = 3
