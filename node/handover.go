package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"workmanager/jobs/lib/ctxtime"
	"workmanager/jobs/lib/durable"
)

// A node that leaves open jobs or schedules to its peer knows that its copy is about to become outdated. If it then
// started alone, it would repeat what the peer has done since. So it leaves a mark, and waits for the peer. So
// does a node that refuses its peer as too old, since that peer serves alone.

const (
	handoverMarkFile = "handed-over"
	// maxHandoverWait bounds the wait over all starts, since the peer may be lost.
	maxHandoverWait = 5 * time.Minute
	// handoverStep is how often a waiting node records the time, and so notices that the mark was deleted.
	handoverStep = time.Second
)

// handoverMark is the file that makes a node wait for its peer. It holds the seconds waited so far. A handoverMark is
// not safe for concurrent use.
type handoverMark struct {
	path   string
	isSet  bool
	waited time.Duration
}

// readHandoverMark returns the mark of a data directory. A damaged file counts as a new mark.
func readHandoverMark(dataDir string) *handoverMark {
	m := &handoverMark{path: filepath.Join(dataDir, handoverMarkFile)}
	if abs, err := filepath.Abs(m.path); err == nil { // status shows the path
		m.path = abs
	}

	text, err := os.ReadFile(m.path)
	m.isSet = !errors.Is(err, fs.ErrNotExist)
	if seconds, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 16); err == nil {
		m.waited = time.Duration(seconds) * time.Second
	}
	return m
}

// set creates the mark, or starts its time again.
func (m *handoverMark) set() error {
	m.isSet, m.waited = true, 0
	return durable.WriteFile(m.path, []byte("0\n"))
}

// addWait counts d as waited. It writes in place, so that a deleted file stays deleted. After an error, only a later
// start lacks the time.
func (m *handoverMark) addWait(d time.Duration) error {
	m.waited += d
	f, err := os.OpenFile(m.path, os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		m.isSet = false
		return nil
	}
	if err != nil {
		return err
	}

	_, err = fmt.Fprintln(f, int64(m.waited/time.Second))
	return errors.Join(err, f.Sync(), f.Close())
}

// isWaiting reports whether the mark is set, and has time left.
func (m *handoverMark) isWaiting() bool { return m.isSet && m.waited < maxHandoverWait }

// clear deletes the mark.
func (m *handoverMark) clear() error {
	m.isSet = false
	if err := os.Remove(m.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return durable.SyncDir(filepath.Dir(m.path))
}

// reason describes the wait, for the status.
func (m *handoverMark) reason() string {
	return fmt.Sprintf("it left open jobs or schedules to that node, and waits up to %.0f minutes for it; if that node is lost, delete %s",
		maxHandoverWait.Minutes(), m.path)
}

// loadHandoverMark makes a node with a mark wait for its peer.
func (b *builder) loadHandoverMark() {
	b.handover = readHandoverMark(b.cfg.DataDir)
	if b.handover.isWaiting() {
		b.pair.AwaitPeer(b.handover.reason())
	}
}

// keepHandoverMark times each wait for the peer, until ctx is done.
func (n *Node) keepHandoverMark(ctx context.Context) error {
	for ctx.Err() == nil {
		n.awaitPeer(ctx)

		_ = ctxtime.Sleep(ctx, handoverStep)
		if !n.handover.isSet && n.pair.IsAwaitingPeer() { // the peer was refused as too old
			n.pair.AwaitPeer(n.handover.reason())
			n.setHandoverMark()
		}
	}
	return nil
}

// awaitPeer deletes the mark once the node has caught up, or the wait is over. It returns early if ctx is done.
func (n *Node) awaitPeer(ctx context.Context) {
	m := n.handover
	if !m.isSet {
		return
	}

	if m.isWaiting() {
		n.log.Info("waiting for the peer before leasing jobs", "why", m.reason())
	}

	var writeErr error
	for m.isWaiting() && n.pair.IsAwaitingPeer() {
		if ctx.Err() != nil {
			return
		}
		switch {
		case ctxtime.Sleep(ctx, handoverStep) != nil:
		case n.pair.PeerTooOld() != nil: // the time starts when that peer falls silent
			writeErr = m.set()
		default:
			writeErr = m.addWait(handoverStep)
		}
	}

	if n.pair.IsAwaitingPeer() {
		n.log.Warn("no longer waiting for the peer; jobs that it has run since the hand-over may run again", "waited", m.waited)
	}
	n.pair.AwaitPeer("")
	if err := errors.Join(writeErr, m.clear()); err != nil {
		n.log.Warn("cannot update the hand-over mark; the next start may wait for the peer again", "err", err)
	}
}

// markHandover sets the mark if the peer has work to continue.
func (n *Node) markHandover(ctx context.Context) error {
	hasSchedules, err := n.tasks.Cron.HasSchedules(ctx)
	hasOpenJobs := n.store.JobTable.Counts().Open > 0 || len(n.store.JobTable.OpenKinds("")) > 0
	if err == nil && !hasSchedules && !hasOpenJobs {
		return nil
	}

	n.setHandoverMark()
	return nil
}

func (n *Node) setHandoverMark() {
	if err := n.handover.set(); err != nil { // as on a full disk, which must not stop the node
		n.log.Warn("cannot write the hand-over mark; start the peer before this node, or jobs may run twice", "err", err)
	}
}
