package process

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"workmanager/ec2"
)

// Worker processes, the "instances" of this Cloud, outlive a killed node and are adopted at the restart.

// pollInterval is how often waitForExit checks whether an adopted process, which is not our child, has exited.
const pollInterval = 50 * time.Millisecond

type savedProcess struct {
	ec2.Instance
	PID   int
	Token string
}

// save stores the running processes. c.mu must be held.
func (c *Cloud) save() {
	if c.cfg.Save == nil {
		return
	}
	list := []savedProcess{}
	for _, x := range c.list {
		if x.State != ec2.Terminated {
			list = append(list, savedProcess{x.Instance, x.pid, x.token})
		}
	}
	b, err := json.Marshal(list)
	if err == nil {
		err = c.cfg.Save(b)
	}
	if err != nil {
		c.cfg.Log.Warn("cannot save the worker processes; if this node crashes, they exit on their own", "err", err)
	}
}

// restore adopts the saved processes that still run.
func (c *Cloud) restore() error {
	if len(c.cfg.Saved) == 0 {
		return nil
	}
	var list []savedProcess
	if err := json.Unmarshal(c.cfg.Saved, &list); err != nil {
		return fmt.Errorf("decode the saved processes: %w", err)
	}
	for _, k := range list {
		if k.PID <= 1 || k.ID == "" || !isRunning(k.PID, k.ID) {
			continue
		}
		x := &process{Instance: k.Instance, pid: k.PID, token: k.Token, isAdopted: true, done: make(chan struct{})}
		x.State, x.Address = ec2.Running, "pid "+strconv.Itoa(k.PID)
		c.list, c.tokens[k.Token] = append(c.list, x), x
		c.cfg.Log.Info("adopted a worker process from before the restart", "instance", x.ID, "pid", x.pid)
	}
	return nil
}

// checkAdopted records which adopted processes have exited. c.mu must be held.
func (c *Cloud) checkAdopted(now time.Time) {
	ended := false
	for _, x := range c.list {
		if x.isAdopted && x.State != ec2.Terminated && !isRunning(x.pid, x.ID) {
			c.recordExit(x, nil)
			ended = true
		}
	}
	if ended {
		c.save()
	}
}

// waitForExit waits until a process exits or ctx is done, and reports whether it has exited.
func (c *Cloud) waitForExit(ctx context.Context, x *process) bool {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		select {
		case <-x.done:
			return true
		case <-ctx.Done():
			return false
		case <-tick.C:
			if x.isAdopted {
				c.mu.Lock()
				c.checkAdopted(c.cfg.Now())
				c.mu.Unlock()
			}
		}
	}
}
