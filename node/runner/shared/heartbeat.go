package shared

import (
	"context"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/node/internal/exec"
	"workmanager/node/runner"
	"workmanager/node/runner/journal"
	"workmanager/web/api"
)

// maxFinalUploads bounds the uploads of a live log at the end of an attempt. A node that lacks earlier bytes
// needs more than one.
const maxFinalUploads = 4

// controller implements runner.Controller.
type controller struct {
	runner.NodeRun
	run     *Run
	monitor *Monitor
}

func (c *controller) BeforeStart(ctx context.Context) { c.monitor.BeforeStart(ctx) }

func (c *controller) Watch(ctx context.Context) func() {
	if c.Config.Detach {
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

func (c *controller) End(ctx context.Context) {
	c.Tally.Update(func(sum *runner.Summary) { sum.Elsewhere = c.run.LeftToWorkers() })
	if !c.Config.Detach {
		c.monitor.End(ctx)
	}
}

// Version returns a number that changes whenever Describe would give another result.
func (c *controller) Version() int64 {
	_, version := c.Tally.Progress()
	return version + c.Gate.Changes()
}

// Describe adds the totals, the slots and the running jobs to a heartbeat.
func (c *controller) Describe(beat *api.RunHeartbeat) {
	progress, _ := c.Tally.Progress()
	beat.Total, beat.Growing = int64(progress.Total), progress.IsGrowing
	beat.Done, beat.Failed = int64(progress.Done), int64(progress.Failed)
	beat.Host, beat.Slots = exec.Hostname(), runner.CountSlots(progress.Slots)
	for _, m := range progress.Slots[:min(len(progress.Slots), api.MaxRunHosts)] {
		beat.Hosts = append(beat.Hosts, api.HostSlots{Host: m.Host, Slots: m.Count})
	}

	// The dashboard needs the directory, the program and the stdin to show the command under "Reproduce locally".
	// It takes a directory as the sign that the user has named a program.
	if len(c.Config.Command) > 0 {
		beat.Dir, beat.Program = c.Dir.Path, c.Config.Command[0]
	}
	switch {
	case c.Command.IsInputInArgs:
	case c.Tally.InputsAreFiles():
		beat.Stdin = api.StdinFile
	default:
		beat.Stdin = api.StdinLine
	}

	c.Gate.EachRunning(func(id jobs.ID, r runner.RunningJob) {
		beat.Running = append(beat.Running, api.RunningJob{ID: id.String(), Seconds: time.Since(r.Start).Seconds(), Host: r.Slot.Hostname(), Slot: r.Slot.Index + 1})
	})
}

// Obey applies the response to a heartbeat. cancelled lists the run's cancelled jobs, or is nil if that list is unchanged.
func (c *controller) Obey(control api.RunControl, cancelled []jobs.ID) {
	if control.Cancelled {
		c.Abort(runner.ErrCancelled)
	}
	c.Gate.SetPaused(control.Paused)
	c.Gate.Cancel(cancelled)
	var watched []jobs.ID
	if control.Logs != nil {
		for _, text := range control.Logs.Jobs {
			if id, err := jobs.ParseID(text); err == nil {
				watched = append(watched, id)
			}
		}
	}
	c.Logs.SetWatched(watched)
}

// PublishLog uploads the log bytes that the node has not acknowledged yet. An empty upload signals that the attempt
// is still running.
func (c *controller) PublishLog(ctx context.Context, id jobs.ID, l *runner.LiveLog, isLast bool) {
	for range maxFinalUploads {
		from := l.Published
		log := l.Since(from, isLast)
		receipt, err := c.monitor.UploadLog(ctx, api.LogUpload{
			ID: id.String(), Sequence: log.Sequence, Ended: isLast, Stdout: chunkOf(log.Stdout, from.Stdout), Stderr: chunkOf(log.Stderr, from.Stderr),
		})
		// An error can be ignored: the node tells those who watch the log that it is missing.
		if err != nil || !receipt.Watched {
			return
		}
		l.Published = runner.LogPosition{Stdout: receipt.Stdout, Stderr: receipt.Stderr}
		end := runner.EndOf(log)
		isComplete := receipt.Stdout >= end.Stdout && receipt.Stderr >= end.Stderr
		if isComplete || !isLast {
			return
		}
	}
}

func chunkOf(s journal.LiveStream, requested int64) api.LogChunk {
	return api.LogChunk{Offset: s.Offset, Missing: max(s.Offset-requested, 0), Data: s.Data, Note: s.Note}
}
