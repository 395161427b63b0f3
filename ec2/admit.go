package ec2

import (
	"net/netip"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/lazyregexp"
)

// admitRetry is the delay before a worker registers again while its instance is not listed. The leader
// lists the instances at the same interval.
const admitRetry = 5 * time.Second

// instanceID matches the ID of an EC2 instance.
var instanceID = lazyregexp.New(`^i-[0-9a-f]{8,17}$`)

// InstanceName reports whether a name has the form of an instance ID. Only a worker
// that was authenticated by its instance has such a name.
func InstanceName(name string) bool { return instanceID.MatchString(name) }

// ProcessPrefix starts the name of a worker that is a process of a node.
const ProcessPrefix = "p-"

// Admit authenticates a worker by the sender's address. The worker claims an instance and a slot; slot is -1 if it
// names none. The cloud must list the instance as alive, with the fleet's tags and with the sender's private address.
// The error has CodeUnavailable if the listing may soon change, and otherwise CodeForbidden. No secret is needed,
// because only the instance receives packets sent to its address.
func (s *Scheduler) Admit(id string, slot int, from netip.Addr) error {
	if !InstanceName(id) {
		return jobs.Errorf(jobs.CodeForbidden, "%.64q is not an EC2 instance ID", id)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	m := s.inventory.machines[id]
	// An unknown instance may have been launched since the last list. A follower lists rarely, so make it list sooner.
	if m == nil {
		s.inventory.listing.refreshSoon = true
		s.wakeSoon()
	}
	switch {
	case m == nil || !m.isDead() && !m.presumedAliveUntil.After(s.inventory.listing.listedAt):
		return jobs.Errorf(jobs.CodeUnavailable, "EC2 does not list instance %s in fleet %s yet; this node lists again within a minute", id, s.cfg.Cluster).Retry(admitRetry)
	case m.isDead():
		return jobs.Errorf(jobs.CodeForbidden, "instance %s has ended, according to EC2", id)
	case m.isTerminating:
		return jobs.Errorf(jobs.CodeForbidden, "instance %s is being terminated", id)
	case m.Address == "":
		return jobs.Errorf(jobs.CodeUnavailable, "EC2 does not show the address of instance %s yet", id).Retry(admitRetry)
	case m.Address != from.Unmap().String():
		return jobs.Errorf(jobs.CodeForbidden, "the request comes from %s, which is not the private address of instance %s", from.Unmap(), id)
	case slot >= 0 && slot != m.Slot:
		return jobs.Errorf(jobs.CodeForbidden, "instance %s is not in slot %d, according to its tags", id, slot)
	}
	return nil
}
