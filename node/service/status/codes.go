package status

import (
	"workmanager/web/api"
)

// The values of api.Status.WriteProblemCode.
const (
	writeDiskFull      = "disk_full"
	writeDatabaseFull  = "database_full" // at --max-store-bytes
	writePeerTooOld    = "peer_too_old"
	writeDuplicateName = "duplicate_name"
	writeStorageFails  = "storage_fails"
)

// The values of api.SpaceWarning.Code.
const (
	spaceDisk         = "disk"
	spaceDatabase     = "database"
	spaceBlobs        = "blobs"
	spaceWaiting      = "waiting"  // as spaceBlobs, but waiting jobs keep nearly all the bytes
	spaceReplicas     = "replicas" // one node cannot store replicated jobs
	spaceReplicasBoth = "replicas_both"
)

// storageCodes has the codes of the write problem and of the space warning. Each is "" if the status has none.
type storageCodes struct{ write, space string }

func codesOf(s *api.Status) storageCodes {
	c := storageCodes{write: s.WriteProblemCode}
	if w := s.SpaceWarning; w != nil {
		c.space = w.Code
	}
	return c
}

// blocksReplicas reports whether the warning is that a node cannot store replicated jobs.
func (c storageCodes) blocksReplicas() bool {
	return c.space == spaceReplicas || c.space == spaceReplicasBoth
}

// LacksRoom reports whether a node refuses jobs because its disk or its database is full.
func LacksRoom(s *api.Status) bool {
	return s.WriteProblemCode == writeDiskFull || s.WriteProblemCode == writeDatabaseFull
}
