package status

import (
	"cmp"
	"context"
	"fmt"

	"workmanager/jobs"
	"workmanager/web/api"
)

// allJobs returns how many chains and jobs of kinds there are.
func (r *Reader) allJobs() int64 {
	n := r.store.Counts().Total()
	for _, k := range r.store.Kinds() {
		n += k.Queued + k.Completed + k.Failed + k.Cancelled
	}
	return n
}

// onItsWay says which content of a job is at one node of a pair only, "" if none is.
func (r *Reader) onItsWay(ctx context.Context, v *jobs.View, peer *api.PeerStatus) (string, error) {
	away := ""
	if peer.Session == "down" {
		away = ", which does not answer"
	}
	if v.Arriving == "" {
		if v.Durability.Both || peer.Node == "" {
			return "", nil
		}
		row, err := r.store.Version(ctx, v.ID)
		if err != nil || row == nil || len(row.Contents()) == 0 {
			return "", err
		}
		what := contentName(row, row.Contents()[0])
		if more := len(row.Contents()) - 1; more > 0 {
			what += ", like " + jobs.Plural(more, "more file") + ","
		}
		return fmt.Sprintf("%s may still be on its way to node %s%s.", what, peer.Node, away), nil
	}
	parked, c, err := r.store.ParkedVersion(ctx, v.ID)
	if err != nil {
		return "", err
	}
	what, why := "It", ""
	if parked != nil {
		what = contentName(parked, c)
	}
	if peer.ArrivingError != "" {
		why = ": " + peer.ArrivingError
	}
	return fmt.Sprintf("%s is still on its way from node %s%s.", what, v.Arriving, cmp.Or(away, why)), nil
}

// contentName says what a content is to the job that names it.
func contentName(row *jobs.Row, c jobs.Content) string {
	what := "input"
	if row.Job.Rank == jobs.Completed {
		what = "output"
	} else if action, err := jobs.DecodeAction(row.Brief.Action); err == nil && action.Input != c.Sum.String() {
		for _, f := range action.Files {
			if f.Sum == c.Sum.String() {
				what = fmt.Sprintf("file %q", f.Path)
			}
		}
	}
	return fmt.Sprintf("Its %s of %s bytes", what, jobs.Commas(c.Size))
}

// BlobAlarm describes the jobs that have lost an input or output to a node's disk, "" if none has.
func BlobAlarm(s *api.Status) string {
	if s.Content == nil || s.Content.LostJobs == 0 {
		return ""
	}
	return fmt.Sprintf("%s lost an input or output (%s)", jobs.Plural(s.Content.LostJobs, "job"), s.Content.LastLoss)
}
