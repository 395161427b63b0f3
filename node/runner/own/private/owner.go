package private

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"workmanager/jobs/lib/ctxtime"
	"workmanager/jobs/store"
)

// The state directory of "workmanager run" has a SQLite database and may be on NFS, so only one host (machine)
// may use it at a time. A host is the owner while any of the host's processes has a record, a file in
// owners/. A process first creates a record and then lists the others, and withdraws on finding another
// host's. Of two hosts starting together, at least one therefore sees the other.
//
// A record is stale when the heartbeat has not changed for a while on the observer's own clock.
// Taking over means deleting the record, which is how the previous owner detects the loss.

// The following durations are in heartbeats.
const (
	// trustedHeartbeats is how long after its last heartbeat a process assumes that no other host has taken over.
	trustedHeartbeats = 2
	// staleHeartbeats is how long a record must stay unchanged to be stale. If the record's modification time is older than
	// oldHeartbeats, staleHeartbeatsIfOld are enough. An old modification time alone does not make a record stale, since a
	// clock may be wrong.
	staleHeartbeats      = 10
	staleHeartbeatsIfOld = 4
	oldHeartbeats        = 60
)

const (
	heartbeatInterval = time.Second
	// orphanAge is the age at which the record of another container of this host is deleted.
	orphanAge = 24 * time.Hour
	// hostingSuffix, after the name of a record, names the lock file for file systems without flock. The lock's
	// holder is the hosting process: the only one that has the database open. It serves the machine's other processes.
	hostingSuffix = ",node"
)

// owner maintains the record of this process. Check is safe for concurrent use, and the caller
// serializes the other methods.
type owner struct {
	dir      string // the directory of the records
	self     record
	isLocal  bool // dir is on a local file system
	interval time.Duration
	onLost   func(error)

	watched map[record]*observation // the heartbeats seen in other records, for isStale
	stop    func()                  // ends the heartbeats; nil without a record

	lastHeartbeat atomic.Pointer[time.Time]
	heartbeatMu   sync.Mutex // held during a heartbeat; guards lost
	lost          error      // set once this process's record is found to be deleted
}

// observation is the history of another process's heartbeat.
type observation struct {
	heartbeat string
	at        time.Time // when the heartbeat was last read
	unchanged time.Duration
}

func (o *owner) path(r record) string { return filepath.Join(o.dir, r.fileName()) }

// isSameHost reports whether r's process shares memory and sockets with this process. On a local file
// system, the same host includes other containers, and processes from before a change of the host name.
func (o *owner) isSameHost(r record) bool {
	return r.boot == o.self.boot && (r.host == o.self.host || o.isLocal && r.boot != "")
}

// isDead reports whether r's process is known to have ended.
func (o *owner) isDead(r record) bool {
	switch {
	case !o.isSameHost(r):
		return o.isLocal && r.host == o.self.host && r.boot != "" && o.self.boot != "" // from before a reboot
	case o.self.sharesPIDs(r):
		return !isAlive(r.pid)
	}
	return o.age(r) > orphanAge
}

func (o *owner) age(r record) time.Duration {
	info, err := os.Stat(o.path(r))
	if err != nil {
		return 0
	}
	return time.Since(info.ModTime())
}

// isStale reads r's heartbeat, and reports whether the heartbeat has been unchanged for too long.
func (o *owner) isStale(r record) bool {
	heartbeat, _ := os.ReadFile(o.path(r)) // an unreadable heartbeat is unchanged
	now, seen := time.Now(), o.watched[r]
	if seen == nil || seen.heartbeat != string(heartbeat) {
		o.watched[r] = &observation{heartbeat: string(heartbeat), at: now}
		return false
	}
	// A long gap is a stall of the file server or this process, and does not count.
	seen.unchanged, seen.at = seen.unchanged+min(now.Sub(seen.at), o.interval), now
	return seen.unchanged >= staleHeartbeats*o.interval || seen.unchanged >= staleHeartbeatsIfOld*o.interval && o.age(r) > oldHeartbeats*o.interval
}

// listOtherRecords returns the records of other processes, and the subset with a hostingSuffix file. The
// records of dead processes are deleted.
func (o *owner) listOtherRecords() (all, hosting []record, err error) {
	files, err := os.ReadDir(o.dir)
	for _, file := range files {
		name, isHosting := strings.CutSuffix(file.Name(), hostingSuffix)
		switch r, ok := parseRecord(name); {
		case !ok || r == o.self:
		case isHosting && slices.Contains(all, r): // a record sorts before the record's hosting file
			hosting = append(hosting, r)
		case isHosting:
			if _, err := os.Stat(o.path(r)); isGone(err) {
				_ = o.remove(r) // a hosting file without a record has no effect
			}
		case o.isDead(r):
			err = errors.Join(err, o.remove(r))
		default:
			all = append(all, r)
		}
	}
	return all, hosting, err
}

func (o *owner) remove(r record) error {
	_ = os.Remove(o.path(r) + hostingSuffix) // usually absent
	if err := os.Remove(o.path(r)); !isGone(err) {
		return err
	}
	return nil
}

func isGone(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESTALE) }

// findForeignRecord returns a record of another host, or nil. If all such records are stale, this host takes over.
func (o *owner) findForeignRecord() (*record, error) {
	all, _, err := o.listOtherRecords()
	all = slices.DeleteFunc(all, o.isSameHost)
	if len(all) == 0 || err != nil {
		return nil, err
	}
	if live := slices.DeleteFunc(slices.Clone(all), o.isStale); len(live) > 0 {
		return &live[0], nil
	}
	hostingPID := readLock(filepath.Dir(o.dir))
	for _, r := range all {
		if r.pid == hostingPID {
			err = errors.Join(err, o.evict(r))
		} else {
			err = errors.Join(err, o.remove(r))
		}
	}
	if err != nil {
		return nil, fmt.Errorf("take over from %s: %w", all[0], err)
	}
	return o.findForeignRecord()
}

// evict deletes the stale record of the process that has the database open. That process may be frozen rather than dead.
// The record is first renamed, so only a single waiting process wins and the others keep waiting.
func (o *owner) evict(r record) error {
	renamed := r
	renamed.nonce = o.self.nonce
	err := os.Rename(o.path(r), o.path(renamed))
	if state := filepath.Dir(o.dir); err == nil {
		_ = os.Remove(filepath.Join(state, socketName)) // the file is absent if the socket is in /tmp
		err = store.Evict(filepath.Join(state, dataName), func() error { return o.writeHeartbeat(renamed) })
	}
	if err == nil {
		return o.remove(renamed)
	}
	if _, statErr := os.Stat(o.path(renamed)); isGone(err) && isGone(statErr) { // another process is taking over
		return nil
	}
	return err
}

func (o *owner) hasRecord() bool { return o.stop != nil }

// tryAcquire creates the record of this process, or returns the record of another host.
func (o *owner) tryAcquire() (holder *record, err error) {
	if o.hasRecord() {
		return nil, nil
	}
	if holder, err = o.findForeignRecord(); holder != nil || err != nil { // check first, so that a waiting host creates no record
		return holder, err
	}
	if err := os.WriteFile(o.path(o.self), nil, 0o600); err != nil {
		return nil, err
	}
	o.lastHeartbeat.Store(new(time.Now()))
	if holder, err = o.findForeignRecord(); holder != nil || err != nil {
		return holder, errors.Join(err, o.remove(o.self))
	}
	ctx, cancel := context.WithCancel(context.Background())
	var heartbeats sync.WaitGroup
	heartbeats.Go(func() {
		for ctxtime.Sleep(ctx, o.interval) == nil && o.renewRecord() == nil {
		}
	})
	o.stop = func() {
		cancel()
		heartbeats.Wait()
	}
	return nil, nil
}

// release deletes the record of this process, if any.
func (o *owner) release() {
	if o.hasRecord() {
		o.stop()
		o.stop = nil
		_ = o.remove(o.self) // if this fails, the record becomes stale
	}
}

// isHeartbeatRecent reports whether the last heartbeat is so recent that no host can have taken over. The
// wall clock counts too, since the monotonic clock stops while a machine sleeps.
func (o *owner) isHeartbeatRecent() bool {
	last := *o.lastHeartbeat.Load()
	return max(time.Since(last), time.Since(last.Round(0))) < trustedHeartbeats*o.interval
}

// renewRecord writes a heartbeat, and returns an error only if the record is gone.
func (o *owner) renewRecord() error {
	o.heartbeatMu.Lock()
	defer o.heartbeatMu.Unlock()
	if o.lost != nil {
		return o.lost
	}
	now := time.Now()
	err := o.writeHeartbeat(o.self)
	// After a long gap, another host may be about to delete the record. Wait, and write again to find out.
	if err == nil && !o.isHeartbeatRecent() {
		time.Sleep(o.interval / 4)
		err = o.writeHeartbeat(o.self)
	}
	if err == nil {
		o.lastHeartbeat.Store(&now)
	} else if isGone(err) {
		o.lost = fmt.Errorf("lost the state directory %s: another host took it over while this process was stopped, or it was deleted", filepath.Dir(o.dir))
		o.onLost(o.lost)
	}
	return o.lost
}

// writeHeartbeat opens and closes the file each time, since NFS synchronizes only then.
func (o *owner) writeHeartbeat(r record) error {
	f, err := os.OpenFile(o.path(r), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(f, "%s, heartbeat %d\n", r, time.Now().UnixNano())
	return errors.Join(err, f.Close())
}

// Check implements store.Owner.
func (o *owner) Check() error {
	if o.isHeartbeatRecent() {
		return nil
	}
	return o.renewRecord()
}

// Lock implements store.Owner, and excludes the other processes of this host in the same way as
// tryAcquire excludes other hosts. The lock ends with unlock or release.
func (o *owner) Lock() error {
	err := o.checkNoneHosting()
	if err == nil {
		err = os.WriteFile(o.path(o.self)+hostingSuffix, nil, 0o600)
	}
	if err == nil {
		err = o.checkNoneHosting()
	}
	return err
}

func (o *owner) unlock() { _ = os.Remove(o.path(o.self) + hostingSuffix) } // the file is absent where flock works

func (o *owner) checkNoneHosting() error {
	_, hosting, err := o.listOtherRecords()
	for _, r := range hosting {
		// A stale record is removed: its process was in a container that has finished, or its process ID was reused. The
		// exception is a stopped process, which writes no heartbeats but keeps SQLite's locks.
		if o.self.sharesPIDs(r) && isStopped(r.pid) || !o.isStale(r) {
			return store.ErrInUse
		}
		err = errors.Join(err, o.remove(r))
	}
	return err
}
