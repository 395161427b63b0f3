package sync

import (
	"context"
	"errors"
	"syscall"
	"time"

	"workmanager/jobs/lib/ctxtime"
)

const (
	// trialWriteInterval is the time between trial writes, while blob files cannot be written.
	trialWriteInterval = time.Second
	// peerRecoveryTime is how long the arbiter doubts a peer that could not store. If the blob files of both nodes fail at
	// once, each sees that the other cannot store, and resumes. Without this difference they would do so again and again.
	peerRecoveryTime = 10 * time.Second
)

// BlobFiles is the directory in which the store keeps large blobs. A *blobstore.Files fits.
type BlobFiles interface {
	// WriteError returns an error if no file has been writable for some time, for a reason other than a lack of space.
	WriteError() error
	// HasWriteFailed reports whether the last write has failed in that way.
	HasWriteFailed() bool
	// TryWrite writes a trial file, and so updates both.
	TryWrite()
}

// BlobFailure returns an error if this node cannot write blob files, and leaves the work to a peer that can store. The
// node then stores none of the peer's rows, so that the peer does not wait for it to confirm a blob. Without such a
// peer it keeps serving, since jobs with small blobs need no file.
func (co *core) BlobFailure() error {
	if co.files == nil {
		return nil
	}
	err := co.files.WriteError()
	if err == nil {
		return nil
	}

	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	if !co.pair.Paired() || co.state.isCutOff || !co.peer.canPeerStore() {
		return nil
	}
	if co.pair.IsArbiter() && now.Sub(co.peer.failedToStoreAt).Abs() < peerRecoveryTime {
		return nil
	}
	return err
}

// retryWrites makes trial writes after a failed write, until ctx ends. Nothing else would show that the fault lasts or
// has ended, because a node that cannot store gets no blobs.
func (b *blobFetcher) retryWrites(ctx context.Context) {
	if b.files == nil {
		return
	}
	for ctxtime.Sleep(ctx, trialWriteInterval) == nil {
		if b.lacksDescriptors.Swap(false) || b.files.HasWriteFailed() {
			b.files.TryWrite()
		}
	}
}

// isOutOfDescriptors reports whether err is a lack of file descriptors. A fetch may then fail before it writes a file.
func isOutOfDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}
