package integration

import (
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/api"
	"workmanager/web/client"
)

func TestAct_cancelWithAnEmptyLabelCancelsNothing(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		id := submitToK(t, c, client.Task{Label: "another customer"})

		_, err := c.Act(t.Context(), api.ActionRequest{Do: api.DoCancel, Filter: &api.JobFilter{Label: ""}}, nil)
		if v := jobstest.Must(c.Job(t.Context(), id, 0)); jobs.CodeOf(err) != jobs.CodeInvalid || v.Ended() {
			t.Errorf("got %v, and the job is %s; want a refusal", err, v.State())
		}
	})
}
