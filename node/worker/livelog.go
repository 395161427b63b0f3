package worker

import (
	"context"
	"time"

	"workmanager/jobs/command"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/web/api"
	"workmanager/web/client"
)

const (
	// logInterval is the time between two uploads of a watched job's log, and logTimeout bounds one.
	logInterval = 200 * time.Millisecond
	logTimeout  = 2 * time.Second
)

// relayLog uploads a running job's log while somebody watches it. The returned function sends the last bytes. Call it
// before reporting the outcome, so that watchers have the whole log when the job ends.
func relayLog(ctx context.Context, lease *client.Lease, log *command.Tail) (stop func()) {
	var offset int64 // the offset from which the node needs the log
	upload := func(isLast bool) (isComplete bool) {
		if !lease.IsWatched() {
			return true
		}

		log.Watch()
		ctx, cancel := context.WithTimeout(ctx, logTimeout)
		defer cancel()

		start, data := log.Since(offset)
		chunk := api.LogChunk{Offset: start, Missing: max(start-offset, 0), Data: data}
		receipt, err := lease.UploadLog(ctx, api.LeaseLog{Stderr: chunk, Ended: isLast})
		if err != nil { // no immediate retry; if the bytes never arrive, the node tells watchers that they are missing
			return true
		}

		offset = receipt.Stderr
		return offset >= chunk.End()
	}

	running, end := context.WithCancel(ctx)
	stopped := make(chan struct{})
	// The worker learns of a watcher only from the response to a renewal, so there is nothing to upload before then.
	relay := time.AfterFunc(renewalDelay, func() {
		defer close(stopped)
		for ctxtime.Sleep(running, logInterval) == nil {
			upload(false)
		}
		if !upload(true) { // send again: the upload went to the other node, which lacks the earlier bytes
			upload(true)
		}
	})

	return func() {
		end()
		if !relay.Stop() {
			<-stopped
		}
	}
}
