package status

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/space"
	"workmanager/jobs/store"
	"workmanager/sync/wire"
	"workmanager/web/api"
)

const diskNearlyFull = "the disk is nearly full: "

// walHeldWarning is the warning while a reader keeps the WAL from being emptied.
var walHeldWarning = api.SpaceWarning{Code: spaceDisk, Problem: diskNearlyFull + "a backup or another reader holds the WAL", Advice: "wait until it ends, or stop it"}

const (
	// shortRetention is a --min-retention under which a refused output gets room before its job fails.
	shortRetention = jobs.MaxOutputWait / 2
	// purgeableDivisor gives the part of the used bytes that a purge must be able to free, to be worth advising.
	purgeableDivisor = 10
	// pinnedInterval is how long the result of pinnedBytes is cached.
	pinnedInterval = 10 * time.Second
)

// retentionAdvice returns the advice to shorten --min-retention, with a final ", or ". It returns "" unless that flag is
// set, and may keep the outputs that fill the room.
func retentionAdvice(s *api.Status) string {
	minimum := time.Duration(s.MinRetentionSecs * float64(time.Second))
	if minimum <= shortRetention || s.AllKinds.Jobs.Completed == 0 {
		return ""
	}

	where := ""
	if s.Peer.Session != api.SessionNone {
		where = " on both nodes"
	}
	return fmt.Sprintf("shorten --min-retention from %s to %s%s if outputs are read that soon, or ", formatRetention(minimum), formatRetention(shortRetention), where)
}

// checkSpace returns a warning with the main reason why storage refuses jobs, or is about to. It returns nil if there is none.
func (r *Reader) checkSpace(ctx context.Context, st *api.Status, in spaceInput) *api.SpaceWarning {
	disk := r.store.JobTable.Disk()
	if disk.IsWALHeld {
		return new(walHeldWarning)
	}
	if w := r.checkReplicaSpace(st); w != nil { // nothing is deleted until that node has room
		return w
	}

	p := r.store.Blobs.Pressure()
	blobs, database := r.checkBlobSpace(ctx, st, in, p), forecastSpace(in)
	if !disk.Ladder.Warns() {
		return cmp.Or(blobs, database)
	}

	// The disk is nearly full, so its largest user is the cause.
	refusedBelow := in.Space.Total - disk.Ladder.Stop[space.NewJob]
	left := fmt.Sprintf("%s are free, and jobs are refused below %s", formatBytes(float64(disk.FreeBytes)), formatBytes(float64(refusedBelow)))
	enlarge := "enlarge the disk of node " + st.Node
	nearlyFull := &api.SpaceWarning{Code: spaceDisk, Problem: diskNearlyFull + left, Advice: enlarge}
	rowBytes := st.StoreBytes + st.WALBytes
	switch otherBytes := in.Space.Total - in.Space.Free - rowBytes - p.Files.Used; {
	case otherBytes > max(rowBytes, p.Files.Used):
		return &api.SpaceWarning{Code: spaceDisk, Problem: "other files fill the disk: " + left, Advice: "remove other files, such as backups or logs, or " + enlarge}
	case rowBytes > p.Files.Used:
		return cmp.Or(database, nearlyFull)
	}
	return cmp.Or(blobs, nearlyFull)
}

// checkReplicaSpace returns a warning if a node has no room for the rows that it lacks. Neither node can delete any then.
func (r *Reader) checkReplicaSpace(st *api.Status) *api.SpaceWarning {
	if st.Peer.InStep || !st.Peer.Heard {
		return nil
	}
	var nodes []string
	if r.store.JobTable.Disk().Short || jobs.CodeOf(r.WriteError()) == jobs.CodeDiskFull {
		nodes = append(nodes, "node "+st.Node)
	}
	if r.pair.Peer().Load.Storage == wire.StorageFails {
		peer := PeerName(&st.Peer)
		if nodes == nil && r.hasPeerRoom() {
			w := replicaWarning(peer)
			w.Advice = "'workmanager status' at " + peer + " shows the cause"
			return w
		}
		nodes = append(nodes, peer)
	}
	if nodes == nil {
		return nil
	}
	return replicaWarning(nodes...)
}

// replicaWarning returns the warning that one node, or both, cannot store replicated jobs.
func replicaWarning(nodes ...string) *api.SpaceWarning {
	code := spaceReplicas
	if len(nodes) > 1 {
		code = spaceReplicasBoth
	}
	return &api.SpaceWarning{
		Code:    code,
		Problem: strings.Join(nodes, " and ") + " cannot store replicated jobs, so none is deleted, and waiting does not help",
		Advice:  "enlarge the disk of " + strings.Join(nodes, " and of ") + ", or move backups and other files off it; if it is not full, read that node's log",
	}
}

// hasPeerRoom reports whether the peer had free space at its last report, however old. A stalled peer sends none.
func (r *Reader) hasPeerRoom() bool {
	if r.cfg.PeerRoom == nil {
		return false
	}
	left, _ := r.cfg.PeerRoom()
	return left > 0
}

// checkBlobSpace returns a warning if a limit on inputs and outputs refuses jobs, or is about to. It names no client,
// since clients read the status too.
func (r *Reader) checkBlobSpace(ctx context.Context, st *api.Status, in spaceInput, p store.Pressure) *api.SpaceWarning {
	used, room := p.Files.Used, p.Files.Stop[space.Output]
	arriving := r.store.Blobs.Parking().Bytes
	enlarge := "enlarge the disk of node " + st.Node
	raiseAbove := func(limit int64) string {
		if !in.Space.CanRaise(p.Files, arriving) {
			return enlarge
		}
		return "raise --max-content-bytes above " + formatBytes(float64(limit))
	}
	var peer space.Ladder
	if st.Peer.Heard && r.cfg.PeerRoom != nil {
		if left, ok := r.cfg.PeerRoom(); ok {
			peer = space.RoomLadder(used, used+left)
		}
	}

	w := api.SpaceWarning{Code: spaceBlobs}
	var pinned int64 // the part of used that waiting jobs keep
	switch {
	case p.Inodes.Warns():
		w.Problem = fmt.Sprintf("the disk has %s left, and each large input or output needs one", jobs.Plural(int64(in.Space.FreeInodes), "inode"))
		w.Advice = enlarge
		if uint64(p.Inodes.Used) < in.Space.Inodes/2 {
			return &api.SpaceWarning{Code: spaceBlobs, Problem: "other files use up the inodes: " + w.Problem, Advice: "remove other files, or " + enlarge}
		}
	case used+arriving > p.Files.Warn:
		w.Problem = fmt.Sprintf("inputs and outputs need %s of %s, and new inputs are refused at %s",
			formatBytes(float64(used+arriving)), formatBytes(float64(room)), formatBytes(float64(p.Files.Stop[space.NewJob])))
		w.Advice = raiseAbove(max(room, used+arriving))
		pinned = r.pinnedBytes(ctx, st.Now).Files
	case p.Client.Warns():
		w.Problem = fmt.Sprintf("a client's inputs and outputs take %s, and its jobs are refused at %s", formatBytes(float64(p.Client.Used)), formatBytes(float64(p.Client.Stop[space.NewJob])))
		w.Advice = raiseAbove(max(p.ClientQuota, p.Client.Used) * jobs.CallerShare)
		used, pinned = p.Client.Used, r.pinnedBytes(ctx, st.Now).Client
	case peer.Warns():
		w.Problem = fmt.Sprintf("%s has %s left for its copy of new inputs", PeerName(&st.Peer), formatBytes(float64(peer.Left(space.NewJob, 0))))
		w.Advice = "enlarge the disk of " + PeerName(&st.Peer) + ", or raise its --max-content-bytes if that is set"
		return &w
	default:
		return nil
	}

	if pinned > used-used/purgeableDivisor {
		w.Code = spaceWaiting
		w.Problem += "; jobs that wait keep " + formatBytes(float64(pinned)) + " until they end, as inputs, saved values and their children's outputs"
		w.Advice += ", or answer or cancel some of those jobs ('workmanager job ls --state snoozed')"
		return &w
	}
	if st.AllKinds.Jobs.Queued > 0 && st.AllKinds.RefusedOutputs == 0 {
		w.Problem += "; the inputs of queued jobs are freed once workers have run them"
	}
	if st.Peer.Session == "down" && in.minRetention > 0 {
		w.Problem += "; no output is deleted early because " + in.obstacle
		w.Advice += ", or start " + PeerName(&st.Peer)
	} else {
		w.Advice = retentionAdvice(st) + w.Advice + ", or erase jobs' data with 'workmanager job cancel --purge --kind KIND --state STATE'"
	}
	return &w
}

// pinnedBytes returns what open jobs with steps keep. After an error it returns zero, which gives the usual advice.
func (r *Reader) pinnedBytes(ctx context.Context, now time.Time) store.Pinned {
	r.pinnedMu.Lock()
	defer r.pinnedMu.Unlock()
	if now.Sub(r.pinnedAt).Abs() >= pinnedInterval {
		r.pinned, _ = r.store.Steps.Pinned(context.WithoutCancel(ctx))
		r.pinnedAt = now
	}
	return r.pinned
}
