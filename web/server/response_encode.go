package server

import (
	"encoding/hex"
	"strconv"
	"time"

	"workmanager/jobs"
)

// viewOf returns the view of a job after a change.
func viewOf(j jobs.Job, d jobs.Durability) jobs.View {
	v := jobs.View{Job: j, Done: j.Start().Done, Durability: d}
	if j.Rank == jobs.Completed {
		v.Done = j.Iterations
	}
	return v
}

// appendPullResult appends one item of POST /pullCompleted.
func appendPullResult(b []byte, r *jobs.Result) []byte {
	b = append(b, `{"Work ID":"`...)
	b = appendID(b, r.ID)
	b = append(b, `","Value":"`...)
	b = hex.AppendEncode(b, r.Value[:])
	return append(b, `"}`...)
}

// appendResult appends one api.Result. It is hand-written for the part tiny of "workmanager bench queue".
func appendResult(b []byte, r *jobs.Result) []byte {
	b = append(b, `{"id":"`...)
	b = appendID(b, r.ID)
	b = append(b, `","value":"`...)
	b = hex.AppendEncode(b, r.Value[:])
	b = append(b, `","iterations":`...)
	b = strconv.AppendUint(b, r.Iterations, 10)
	b = append(b, `,"completed_at":"`...)
	b = r.DoneAt.UTC().AppendFormat(b, time.RFC3339Nano)
	return append(b, `"}`...)
}
