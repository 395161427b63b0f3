package status

import (
	"context"
	"fmt"

	"workmanager/jobs"
	"workmanager/web/api"
)

// explainTransfer describes a program job's blob (input, file or output) that only one of the two nodes
// has, or returns "". v.Arriving names the node from which this node is still copying the job.
func (r *Reader) explainTransfer(ctx context.Context, v *jobs.View, peer *api.PeerStatus) (string, error) {
	problemSuffix := ""
	if peer.Session == "down" {
		problemSuffix = ", which is down"
	}

	if v.Arriving == "" {
		if v.Durability.Both || peer.Node == "" {
			return "", nil
		}
		row, err := r.store.JobTable.Version(ctx, v.ID)
		if err != nil || row == nil || len(row.Contents()) == 0 {
			return "", err
		}

		blobs := describeBlob(row, row.Contents()[0])
		if more := len(row.Contents()) - 1; more > 0 {
			blobs += " and " + jobs.Plural(more, "more file")
		}
		return fmt.Sprintf("The %s may not be replicated yet to node %s%s.", blobs, peer.Node, problemSuffix), nil
	}

	parked, c, err := r.store.Replica.ParkedVersion(ctx, v.ID)
	if err != nil {
		return "", err
	}

	missing := "job"
	if parked != nil {
		missing = describeBlob(parked, c)
	}
	if problemSuffix == "" && peer.ArrivingError != "" {
		problemSuffix = ": " + peer.ArrivingError
	}
	return fmt.Sprintf("Waiting for the %s to be replicated from node %s%s.", missing, v.Arriving, problemSuffix), nil
}

// describeBlob returns the role of a blob in a job, and its size: "input (512 bytes)".
func describeBlob(row *jobs.Row, c jobs.Content) string {
	role := "input"
	if row.Job.Rank == jobs.Completed {
		role = "output"
	} else if action, err := jobs.DecodeAction(row.Brief.Action); err == nil && action.Input != c.Sum.String() {
		for _, f := range action.Files {
			if f.Sum == c.Sum.String() {
				role = fmt.Sprintf("file %q", f.Path)
			}
		}
	}
	return fmt.Sprintf("%s (%s)", role, jobs.Plural(c.Size, "byte"))
}
