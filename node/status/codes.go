package status

import (
	"strings"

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
	spaceReplicas     = "replicas" // one node cannot store replicated jobs
	spaceReplicasBoth = "replicas_both"
)

// storageCodes has the codes of the write problem and of the space warning. Each is "" if the status has none.
type storageCodes struct{ write, space string }

// codesOf returns the codes of a status. Up to 0.15.0 a node sends none, so they are derived from its sentences.
// The commands of those releases match the same sentences, which therefore must not change.
func codesOf(s *api.Status) storageCodes {
	var c storageCodes
	switch text := s.WriteProblem; {
	case s.WriteProblemCode != "" || text == "":
		c.write = s.WriteProblemCode
	case strings.HasSuffix(s.Peer.Refused, text):
		c.write = writeDuplicateName
	case strings.Contains(text, "the disk is full"):
		c.write = writeDiskFull
	case strings.Contains(text, "the database has reached its limit"):
		c.write = writeDatabaseFull
	default:
		c.write = writeStorageFails
	}

	switch w := s.SpaceWarning; {
	case w == nil:
	case w.Code != "":
		c.space = w.Code
	case strings.HasPrefix(w.Problem, "the disk is nearly full"), strings.HasPrefix(w.Problem, "other files fill the disk"):
		c.space = spaceDisk
	case strings.HasPrefix(w.Problem, "the database holds "):
		c.space = spaceDatabase
	case strings.HasPrefix(w.Problem, "node "+s.Node+" and "):
		c.space = spaceReplicasBoth
	case strings.HasSuffix(w.Problem, " cannot store replicated jobs, so none is deleted, and waiting does not help"):
		c.space = spaceReplicas
	default:
		c.space = spaceBlobs
	}
	return c
}

// blocksReplicas reports whether the warning is that a node cannot store replicated jobs.
func (c storageCodes) blocksReplicas() bool {
	return c.space == spaceReplicas || c.space == spaceReplicasBoth
}

// LacksRoom reports whether a node refuses jobs because its disk or its database is full.
func LacksRoom(s *api.Status) bool {
	code := codesOf(s).write
	return code == writeDiskFull || code == writeDatabaseFull
}
