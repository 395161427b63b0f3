package pairtest

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/node/tests/nodetest/fakerun"
	"workmanager/web/api"
	"workmanager/web/client"
)

// logFollower reads a job's logs at the two nodes in turn.
type logFollower struct {
	*roundRobin
	id   jobs.ID
	last api.JobLogs
}

// expect reads until the responses, written as text, add up to want.
func (f *logFollower) expect(want string) {
	f.t.Helper()
	got := ""
	f.await("the log has "+want, func() bool {
		l := roundRobinJSON[api.JobLogs](f.roundRobin, 200, "GET", "/v1/jobs/"+f.id.String()+"/logs?after="+f.last.Cursor, "")
		for _, part := range []struct {
			isSet bool
			text  string
		}{
			{l.NewAttempt, "new"}, {l.Stdout.Missing > 0, fmt.Sprint("missing ", l.Stdout.Missing)},
			{l.Stdout.Data != nil, "out " + string(l.Stdout.Data)}, {l.Stderr.Data != nil, "err " + string(l.Stderr.Data)},
			{l.Stdout.Note+l.Stderr.Note != "", l.Stdout.Note + l.Stderr.Note}, {l.Error != "", l.Error}, {l.Ended, "ended"},
		} {
			if part.isSet {
				got += "[" + part.text + "]"
			}
		}
		if f.last = l; !strings.HasPrefix(want, got) {
			f.t.Fatalf("got %s, want %s", got, want)
		}
		return got == want
	})
}

// testLogs is a part of TestRoundRobin. The run and the worker use only node a.
func testLogs(t *testing.T, p *virtualPair, a, b *virtualNode) {
	r := &roundRobin{virtualPair: p}
	ctx, run := t.Context(), fakerun.Start(t, a.newClient(), "logs~1", 2)
	follow := func(id jobs.ID) *logFollower {
		p.await("both nodes have the job's state", func() bool {
			ours, theirs := jobstest.Must(a.queue.Job(ctx, id, 0)), jobstest.Must(b.queue.Job(ctx, id, 0))
			return theirs.Arriving == "" && ours.Rank == theirs.Rank && ours.Task.Revision == theirs.Task.Revision
		})
		return &logFollower{roundRobin: r, id: id}
	}
	upload := func(id jobs.ID, sequence, offset int64, stdout string, isLast bool) {
		t.Helper()
		up := api.LogUpload{ID: id.String(), Worker: "run-host", Sequence: sequence, Stdout: api.LogChunk{Offset: offset, Data: []byte(stdout)}, Ended: isLast}
		if got := jobstest.Must(run.Client.UploadLog(ctx, up)); got.Stdout != up.Stdout.End() {
			t.Fatalf("the upload of %q gave %+v", stdout, got)
		}
	}
	mustReport := func(i int, report client.OwnReport) {
		t.Helper()
		if err := run.Report(i, report); err != nil {
			t.Fatal(err)
		}
	}
	if control := run.Send(); control.Logs != nil {
		t.Errorf("no job is watched, and the run is told %+v", control.Logs)
	}

	// A live log, with a second attempt under the same lease.
	id := run.Owned[0].ID
	f := follow(id)
	p.await("a read at the peer reaches the run", func() bool {
		jobstest.Must(b.newClient().Logs(ctx, id, ""))
		return run.Send().Logs != nil
	})
	upload(id, 1, 0, "one", false)
	f.expect("[out one]")
	upload(id, 1, 3, "two", true)
	upload(id, 2, 0, "again", true)
	f.expect("[out two][new][out again]")
	mustReport(0, client.OwnReport{Output: []byte("again")})
	f.expect("[ended]")
	follow(id).expect(`[out again][stdout (5 bytes) was written to the --out file "a.out"][ended]`)

	// A cancelled job's last bytes arrive after the job has ended.
	id = run.Owned[1].ID
	f = follow(id)
	f.expect("")
	jobstest.Must(run.Client.Logs(ctx, id, ""))
	upload(id, 3, 0, "one", false)
	f.expect("[out one]")
	jobstest.Must(run.Client.Cancel(ctx, id, false, jobs.AckDefault))
	upload(id, 3, 3, "stopped", true)
	f.expect("[out stopped][ended]")

	// A worker's attempts.
	id = jobstest.Must(run.Client.Submit(ctx, client.Task{Kind: "logged", Retries: -1})).ID
	take := func() *client.Lease {
		return jobstest.Must(run.Client.Take(ctx, "logged", client.WorkOptions{Worker: "w1", Wait: time.Minute})).Lease
	}
	lease := take()
	f = follow(id)
	if f.expect(""); !strings.Contains(f.last.Waiting, "worker w1. A handler process's log follows") {
		t.Errorf("a worker's job: %+v", f.last)
	}
	log := jobs.Log{Stdout: []byte("end"), StdoutSize: 10, Stderr: []byte("oops")}
	if err := lease.Fail(ctx, &client.Failed{Reason: "exit 1", Stderr: log.Encode()}); err != nil {
		t.Fatal(err)
	}
	follow(id)
	f.expect("[missing 7][out end][err oops][exit 1][ended]")
	if got, _ := r.do(200, "GET", "/v1/jobs/"+id.String()+"/stderr", ""); got != "end\noops" {
		t.Errorf("stderr %q, want both streams", got)
	}
	jobstest.Must(run.Client.Retry(ctx, id, jobs.AckDefault))
	if err := take().Complete(ctx, client.Bytes([]byte("done")), []byte("warning")); err != nil {
		t.Fatal(err)
	}
	follow(id)
	f.expect("[new][out done][err warning][ended]")
	if err := run.Client.DropOutput(ctx, id); err != nil {
		t.Fatal(err)
	}
	if got := jobstest.Must(run.Client.Logs(ctx, id, "")); !strings.Contains(got.Stdout.Note, "(4 bytes) was deleted") || string(got.Stderr.Data) != "warning" {
		t.Errorf("a deleted output: %+v", got)
	}
	r.do(422, "GET", "/v1/jobs/"+id.String()+"/logs?after=1-1-1--5-0-false-0-0", "")

	// A worker's live log. Its requests go to both nodes in turn, so each gets every part.
	for _, isLast := range []bool{true, false} {
		id = jobstest.Must(run.Client.Submit(ctx, client.Task{Kind: "logged"})).ID
		_, head := r.do(200, "POST", "/v1/work/logged?wait=50s&lease=1h", "")
		ticket := head.Get(api.HeaderLease)
		f = follow(id)
		expectWatched := func(want int) {
			t.Helper()
			for range 2 {
				got := roundRobinJSON[api.Renewed](r, 200, "POST", "/v1/renewals", `{"leases":["`+ticket+`","forged"]}`)
				if len(got.Watched) != want {
					t.Errorf("renewed: %+v, want %d watched", got, want)
				}
			}
		}
		send := func(offset int64, text string, isLast bool) {
			t.Helper()
			part := api.LeaseLog{Stderr: api.LogChunk{Offset: offset, Data: []byte(text)}, Ended: isLast}
			for range 2 {
				got := roundRobinJSON[api.LogReceipt](r, 200, "POST", "/v1/leases/"+ticket+"/log", string(jobstest.Must(json.Marshal(part))))
				if !got.Watched || got.Stderr != part.Stderr.End() {
					t.Fatalf("the upload of %q gave %+v", text, got)
				}
			}
		}
		expectWatched(0)
		f.expect("")
		expectWatched(1)
		send(0, "one", false)
		f.expect("[err one]")
		send(3, "two", isLast)
		f.expect("[err two]")
		r.do(204, "PUT", "/v1/leases/"+ticket+"/stderr", "onetwo")
		r.do(200, "PUT", "/v1/leases/"+ticket, "done")
		follow(id)
		f.expect("[out done][ended]")
	}
}
