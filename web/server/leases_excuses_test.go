package server_test

import (
	"net/http"
	"strings"
	"testing"
)

func TestRelease_withAnErrorIsExcusedThreeTimesUntilTheJobWaits(t *testing.T) {
	u := startSteps(t)
	for route, release := range map[string]func(lease string){
		"alone": func(lease string) { u.must("alice", "DELETE", lease+"?back=true&reason=CUDA+error", "") },
		"batch": func(lease string) {
			line := `{"lease":"` + strings.TrimPrefix(lease, "/v1/leases/") + `","back":true,"error":"CUDA error"}`
			u.want(http.StatusOK, `"id"`, "POST", "/v1/leases", line, "Content-Type", "application/x-ndjson")
		},
	} {
		id := u.submitJob(route, "retries=0")
		stop := func(times int) {
			for range times {
				_, lease, _ := u.lease(route)
				release(lease)
			}
		}

		stop(3)
		u.suspend(route, `{"answers":["approval"],"timeout":60}`)
		u.must("alice", "PUT", "/v1/jobs/"+id+"/answer?name=approval", "true")
		stop(3)
		if job := u.job(id); job.State != "queued" || len(job.Tries) > 0 {
			t.Fatalf("%s: after three stops, the job is %s with the tries %+v", route, job.State, job.Tries)
		}

		stop(1)
		if job := u.job(id); job.State != "failed" || job.Error != "CUDA error" {
			t.Errorf("%s: after four stops, the job is %s with the error %q", route, job.State, job.Error)
		}
	}
}
