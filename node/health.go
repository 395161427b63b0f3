package node

import (
	"context"
	"fmt"
	"strings"
	"time"

	"workmanager/web/api"
)

const (
	// maxStepGap is how long the queue's loop may go without a step. The loop steps ten times a second,
	// but waits for the disk during writes.
	maxStepGap = 45 * time.Second
	// maxWriteTime is how long one commit or checkpoint may wait for the disk.
	maxWriteTime = time.Minute
	// notifyInterval is how often the node sends a status to the service manager.
	notifyInterval = 5 * time.Second
	// timeoutExtension is how much more time a starting node requests from the service manager. The last
	// request also covers the rest of the start.
	timeoutExtension = 90 * time.Second
)

// checkAlive returns an error naming any hung component. So that it does not hang too, it takes no lock that those
// components use, except the one that guards the store's timing of its writer.
func (n *Node) checkAlive() error {
	if err := n.store.Err(); err != nil {
		return fmt.Errorf("the database has failed: %w", err)
	}
	if at := n.lastQueueStep(); !at.IsZero() {
		if d := n.now().Sub(at); d > maxStepGap {
			return fmt.Errorf("the queue loop has not run for %s", d.Round(time.Second))
		}
	}
	if d := n.store.BusyFor(); d > maxWriteTime {
		return fmt.Errorf("a commit or checkpoint has been waiting for the disk for %s", d.Round(time.Second))
	}
	return nil
}

// notifier sends the node's state to the service manager.
type notifier struct {
	send     func(state string) error
	watchdog time.Duration
}

// notify reports readiness to the service manager once, and then the status. The watchdog is reset
// only while the node works: if a lock is held forever, Status does not return and the watchdog
// restarts the node.
func (n *Node) notify(ctx context.Context) error {
	if n.notifier.send == nil {
		<-ctx.Done()
		return nil
	}

	interval := notifyInterval
	if w := n.notifier.watchdog; w > 0 {
		interval = min(interval, w/3)
	}
	tick := time.NewTicker(interval)
	defer tick.Stop()

	ready, last, failed := "READY=1\n", "", false
	for {
		state := ""
		st, err := n.status.Status(ctx)
		if err == nil {
			err = n.checkAlive()
		}
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			state = "STATUS=" + err.Error()
			n.log.Error("the node is unhealthy; not resetting the watchdog", "err", err)
		default:
			state, ready = ready+"WATCHDOG=1\n", ""
			if s := statusLine(st); s != last {
				state, last = state+"STATUS="+s, s
			}
		}

		if err := n.notifier.send(state); err != nil && !failed {
			failed = true
			n.log.Warn("cannot notify the service manager", "err", err)
		}

		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// extendTimeout regularly requests more time from the service manager, until done is closed.
func (n *Node) extendTimeout(done <-chan struct{}) {
	state := fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", timeoutExtension.Microseconds())
	failed := false
	for {
		select {
		case <-done:
			return
		case <-time.After(notifyInterval):
		}
		if err := n.notifier.send(state); err != nil && !failed {
			failed = true
			n.log.Warn("cannot extend the service manager's timeout for the start", "err", err)
		}
	}
}

// notifyStopping informs the service manager of the shutdown.
func (n *Node) notifyStopping() {
	if n.notifier.send != nil {
		_ = n.notifier.send("STOPPING=1\nSTATUS=Stopping: releasing leases and finishing requests.") // the service manager notices the exit anyway
	}
}

// statusLine is the node's line in systemctl status.
func statusLine(st api.Status) string {
	s := st.Forecast.Text
	if at := st.Forecast.DoneAt; at != nil {
		s += " (" + at.UTC().Format("2006-01-02 15:04") + " UTC)"
	}
	return strings.TrimSpace(s + ". " + st.Forecast.Reason)
}
