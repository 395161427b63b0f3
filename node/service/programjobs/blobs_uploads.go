package programjobs

import (
	"context"
	"errors"
	"io"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/rights"
	"workmanager/jobs/store"
)

// This file receives blobs. A client may upload a blob to either node, and then submit jobs that name
// its hash.

// uploadTopic is the peer query for a blob uploaded by the caller. The argument is the hash.
const uploadTopic = "upload"

func (b *Blobs) Receive(ctx context.Context, body io.Reader) (jobs.Upload, error) {
	u, err := b.blobs.Upload(ctx, body, b.maxBytes)

	// The peer may be slow to accept the input at first, and clients would give up after an internal error here.
	// An output gets that error, since workers repeat a 503 for ever.
	if errors.As(err, new(blobstore.DiskError)) && b.mayPeerStore() {
		return nil, jobs.Errorf(jobs.CodeUnavailable, "this node cannot store the upload (%v); use the other node", err)
	}
	return asUpload(u, err)
}

// mayPeerStore reports whether the peer takes the work while this node cannot write blob files, or may soon do so.
func (b *Blobs) mayPeerStore() bool {
	if !b.pair.Connected() {
		return false
	}
	return b.blobs.Files().WriteError() == nil || b.pair.BlobFailure() != nil
}

// ReceiveOutput receives the output of the lease that ticket identifies.
func (b *Blobs) ReceiveOutput(ctx context.Context, ticket string, body io.Reader) (jobs.Upload, error) {
	return asUpload(b.leases.UploadOutput(ctx, ticket, body, b.maxBytes))
}

// asUpload keeps a nil pointer from becoming a non-nil interface.
func asUpload(u *store.Upload, err error) (jobs.Upload, error) {
	if err != nil {
		return nil, err
	}
	return u, nil
}

// Keep retains an upload for the sender's later jobs. See server.Tasks.
func (b *Blobs) Keep(ctx context.Context, u jobs.Upload) error {
	return b.blobs.KeepUpload(ctx, rights.OwnerOf(ctx), u.(*store.Upload))
}

// Hold returns a blob for the caller's job to refer to. A blob uploaded to the peer is copied
// first, and so is durable here before the job is. See server.Tasks.
func (b *Blobs) Hold(ctx context.Context, sum jobs.Value) (jobs.Upload, error) {
	u, localErr := b.blobs.HoldContent(ctx, rights.OwnerOf(ctx), sum)
	if localErr == nil {
		return u, nil
	}
	if jobs.CodeOf(localErr) != jobs.CodeNotUploaded {
		return nil, localErr
	}
	body, err := b.pair.Query(ctx, uploadTopic, sum.String())
	if err != nil { // includes a peer that is down: the client can upload again
		return nil, localErr
	}
	defer body.Close() //nolint:errcheck // read-only
	u, err = b.blobs.Upload(ctx, body, b.maxBytes)
	if jobs.CodeOf(err) == jobs.CodeInternal {
		b.log.Warn("cannot copy an upload from the peer", "err", err)
		err = localErr
	}
	if err != nil {
		return nil, err
	}
	if err = localErr; u.Content().Sum == sum {
		err = b.Keep(ctx, u) // keeps the blob for further jobs, and counts it against the client's quota
	}
	if err != nil {
		u.Release()
		return nil, err
	}
	return u, nil
}

// openUpload handles uploadTopic.
func (b *Blobs) openUpload(ctx context.Context, hash string) (io.ReadCloser, error) {
	sum, err := jobs.ParseValue(hash)
	if err != nil {
		return nil, err
	}
	u, err := b.blobs.HoldContent(ctx, rights.OwnerOf(ctx), sum)
	if err != nil {
		return nil, err
	}
	defer u.Release() // an open file stays readable
	return b.blobs.OpenUpload(u)
}
