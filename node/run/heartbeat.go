package run

import (
	"context"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/node/internal/exec"
	"workmanager/node/run/journal"
	"workmanager/node/run/shared"
	"workmanager/web/api"
)

// maxFinalUploads bounds the uploads of a live log at the end of an attempt. A node that lacks earlier bytes
// needs more than one.
const maxFinalUploads = 4

// nodeController is the controller of a run at a node. It implements shared.Invocation.
type nodeController struct {
	cfg     *Config
	dir     currentDir
	command *commandLine
	abort   abortFunc
	run     *shared.Run
	monitor *shared.Monitor
	gate    *gate
	tally   *tally
	logs    *logWatcher
}

func (c *nodeController) beforeStart(ctx context.Context) { c.monitor.BeforeStart(ctx) }

func (c *nodeController) watch(ctx context.Context) func() {
	if c.cfg.Detach {
		return func() {}
	}
	follow := c.run.Follow(ctx)
	return func() {
		var follower sync.WaitGroup
		defer follower.Wait()
		follower.Go(follow)
		c.monitor.Run(ctx)
	}
}

func (c *nodeController) end(ctx context.Context) {
	c.tally.update(func(sum *Summary) { sum.Elsewhere = c.run.LeftToWorkers() })
	if !c.cfg.Detach {
		c.monitor.End(ctx)
	}
}

func (c *nodeController) Version() int64 {
	_, version := c.tally.progress()
	return version + c.gate.changes()
}

func (c *nodeController) Describe(beat *api.RunHeartbeat) {
	progress, _ := c.tally.progress()
	beat.Total, beat.Growing = int64(progress.Total), progress.IsGrowing
	beat.Done, beat.Failed = int64(progress.Done), int64(progress.Failed)
	beat.Host, beat.Slots = exec.Hostname(), countSlots(progress.Slots)
	for _, m := range progress.Slots[:min(len(progress.Slots), api.MaxRunHosts)] {
		beat.Hosts = append(beat.Hosts, api.HostSlots{Host: m.Host, Slots: m.Count})
	}

	// These complete the command for the dashboard's "Reproduce locally".
	beat.Dir = c.dir.path
	if len(c.cfg.Command) > 0 {
		beat.Program = c.cfg.Command[0]
	}
	switch {
	case c.command.isInputInArgs:
	case c.tally.inputsAreFiles():
		beat.Stdin = api.StdinFile
	default:
		beat.Stdin = api.StdinLine
	}

	c.gate.eachRunning(func(id jobs.ID, r runningJob) {
		beat.Running = append(beat.Running, api.RunningJob{ID: id.String(), Seconds: time.Since(r.start).Seconds(), Host: r.slot.hostname(), Slot: r.slot.index + 1})
	})
}

func (c *nodeController) Obey(control api.RunControl, cancelled []jobs.ID) {
	if control.Cancelled {
		c.abort(ErrCancelled)
	}
	c.gate.setPaused(control.Paused)
	c.gate.cancel(cancelled)
	var watched []jobs.ID
	if control.Logs != nil {
		for _, text := range control.Logs.Jobs {
			if id, err := jobs.ParseID(text); err == nil {
				watched = append(watched, id)
			}
		}
	}
	c.logs.setWatched(watched)
}

// publishLog uploads the bytes that follow the last receipt. An upload without bytes shows that the attempt
// is still running.
func (c *nodeController) publishLog(ctx context.Context, id jobs.ID, l *liveLog, isLast bool) {
	for range maxFinalUploads {
		from := l.published
		log := l.since(from, isLast)
		receipt, err := c.monitor.UploadLog(ctx, api.LogUpload{
			ID: id.String(), Sequence: log.Sequence, Ended: isLast, Stdout: chunkOf(log.Stdout, from.stdout), Stderr: chunkOf(log.Stderr, from.stderr),
		})
		if err != nil || !receipt.Watched { // the node reports a missing log to watchers
			return
		}
		l.published = logPosition{receipt.Stdout, receipt.Stderr}
		end := endOf(log)
		isComplete := receipt.Stdout >= end.stdout && receipt.Stderr >= end.stderr
		if isComplete || !isLast {
			return
		}
	}
}

func chunkOf(s journal.LiveStream, requested int64) api.LogChunk {
	return api.LogChunk{Offset: s.Offset, Missing: max(s.Offset-requested, 0), Data: s.Data, Note: s.Note}
}
