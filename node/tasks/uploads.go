package tasks

import (
	"context"
	"io"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

// uploadTopic is the peer query for a blob that a client may name. Its argument is the hash.
const uploadTopic = "upload"

// Keep holds an upload for its sender. See web.Tasks.
func (t *Tasks) Keep(ctx context.Context, u jobs.Upload) error {
	if err := t.mayAccept(); err != nil {
		return err
	}
	return t.cfg.Store.KeepUpload(ctx, jobs.OwnerOf(ctx), u.(*store.Upload))
}

// Hold returns a blob that the caller may name. If the caller uploaded it to the peer, Hold
// copies it first, so that the blob is durable here before any row names it. See web.Tasks.
func (t *Tasks) Hold(ctx context.Context, sum jobs.Value) (jobs.Upload, error) {
	u, notHere := t.cfg.Store.HoldContent(ctx, jobs.OwnerOf(ctx), sum)
	if notHere == nil {
		return u, nil
	}
	if jobs.CodeOf(notHere) != jobs.CodeNotUploaded {
		return nil, notHere
	}
	body, err := t.pair.Query(ctx, uploadTopic, sum.String())
	if err != nil { // also if the peer is down: uploading again works
		return nil, notHere
	}
	defer body.Close() //nolint:errcheck // it was only read
	u, err = t.cfg.Store.Upload(ctx, body, t.cfg.Max)
	if jobs.CodeOf(err) == jobs.CodeInternal {
		t.cfg.Log.Warn("cannot copy an upload from the peer", "err", err)
		err = notHere
	}
	if err != nil {
		return nil, err
	}
	if err = notHere; u.Content().Sum == sum {
		err = t.Keep(ctx, u) // for further jobs, and within the client's quota
	}
	if err != nil {
		u.Release()
		return nil, err
	}
	return u, nil
}

// openUpload serves uploadTopic.
func (t *Tasks) openUpload(ctx context.Context, hash string) (io.ReadCloser, error) {
	sum, err := jobs.ParseValue(hash)
	if err != nil {
		return nil, err
	}
	u, err := t.cfg.Store.HoldContent(ctx, jobs.OwnerOf(ctx), sum)
	if err != nil {
		return nil, err
	}
	defer u.Release() // an open file stays readable
	return t.cfg.Store.OpenUpload(u)
}

// ReceiveOutput stores the output of a lease. See web.Tasks.
func (t *Tasks) ReceiveOutput(ctx context.Context, ticket string, body io.Reader) (jobs.Upload, error) {
	u, err := t.cfg.Store.UploadOutput(ctx, ticket, body, t.cfg.Max)
	if err != nil {
		return nil, err
	}
	return u, nil
}
