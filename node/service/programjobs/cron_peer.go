package programjobs

import (
	"context"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/cron"
	peersync "workmanager/sync"
)

// A change of a schedule must take effect even if this node's copy is outdated. So the node first queries the peer for
// the schedule's newest version, and supersedes that too.

// scheduleTopic is the query for the newest version of a schedule. Its argument is "NAME/OWNER".
const scheduleTopic = "schedule"

// versionReply is the response to scheduleTopic.
type versionReply struct {
	ID       jobs.ID        `json:"id"`
	Schedule *cron.Schedule `json:"schedule"` // nil if the node has no version
}

// cronVersions is the newest version of a schedule at each node. A version may be a removal, or nil.
type cronVersions struct {
	table       *cronTable // the table from which the field local was read
	local, peer *cron.Schedule
	peerErr     error // why the peer's version is unknown, or nil
}

// newest returns the version that is in effect once the nodes are in sync, among the versions that were read.
func (v *cronVersions) newest() *cron.Schedule {
	if v.peer == nil {
		return v.local
	}
	if v.local == nil || v.peer.Compare(v.local) > 0 {
		return v.peer
	}
	return v.local
}

// isSameOnBothNodes reports whether both nodes have the same version.
func (v *cronVersions) isSameOnBothNodes() bool {
	return v.local != nil && v.peer != nil && v.local.ID == v.peer.ID
}

func isActive(s *cron.Schedule) bool { return s != nil && !s.IsRemoved }

// readVersions returns the newest version of a schedule at each node.
func (c *Cron) readVersions(ctx context.Context, owner, name string) (*cronVersions, error) {
	peer, peerErr := c.queryVersion(ctx, owner, name)
	table, err := c.load(ctx)
	if err != nil {
		return nil, err
	}
	v := &cronVersions{table: table, peer: peer}
	if e := table.newest[cronName{owner, name}]; e != nil {
		v.local = &e.Schedule
	}
	if peerErr == nil {
		return v, nil
	}
	isUnsupported := jobs.CodeOf(peerErr) == jobs.CodeNotFound // the node is unpaired, or the peer's release lacks the query
	if isUnsupported && c.pair.State() == peersync.StateCurrent {
		v.peer = v.local
		return v, nil
	}
	v.peerErr = jobs.Errorf(jobs.CodeUnavailable, "cannot look up schedule %s at the peer: %v", name, peerErr).Retry(time.Second)
	return v, nil
}

// queryVersion returns the peer's newest version of a schedule, or nil.
func (c *Cron) queryVersion(ctx context.Context, owner, name string) (*cron.Schedule, error) {
	reply, err := peersync.QueryJSON[versionReply](ctx, c.pair, scheduleTopic, name+"/"+owner)
	if err != nil {
		return nil, err
	}
	if reply.Schedule != nil {
		reply.Schedule.ID = reply.ID
	}
	return reply.Schedule, nil
}

// serveVersion handles scheduleTopic. It must not take changeMu, which both nodes may hold while they query each
// other.
func (c *Cron) serveVersion(ctx context.Context, arg string) (versionReply, error) {
	table, err := c.load(ctx)
	if err != nil {
		return versionReply{}, err
	}
	name, owner, _ := strings.Cut(arg, "/")
	if e := table.newest[cronName{owner, name}]; e != nil {
		return versionReply{ID: e.ID, Schedule: &e.Schedule}, nil
	}
	return versionReply{}, nil
}
