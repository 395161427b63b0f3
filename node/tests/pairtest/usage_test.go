package pairtest

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/node/tests/nodetest/fakerun"
	"workmanager/web/api"
	"workmanager/web/api/wire"
	"workmanager/web/client"
)

func TestReport_usageIsListedAndSortedAtBothNodes(t *testing.T) {
	runGossipingPair(t, nil, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		ctx := t.Context()
		r := fakerun.Start(t, a.newClient(), "nap~1", 5)
		usages := []jobs.Usage{
			{CPUSeconds: 2, MaxRSSBytes: 9 << 30, Host: "h2", Slot: 1}, {CPUSeconds: 10, MaxRSSBytes: 1 << 20, Host: "h3", Slot: 2},
			{CPUSeconds: 0.5, MaxRSSBytes: 2 << 20, Host: "h 1", Slot: 3}, {CPUSeconds: 2, MaxRSSBytes: 3 << 20, Host: "h2", Slot: 4},
		}
		for i, u := range usages {
			r.Owned[i].Lease.SetTiming(time.Now(), time.Duration(i+1)*time.Microsecond)
			r.Owned[i].Lease.SetUsage(u)
		}
		if err := errors.Join(r.Report(3, client.OwnReport{Err: io.EOF}), r.Report(0, client.OwnReport{}),
			r.Owned[1].Lease.Complete(ctx, client.Bytes(nil), nil), r.Owned[2].Lease.Fail(ctx, io.EOF)); err != nil {
			t.Fatal(err)
		}
		clients := []*client.Client{r.Client, b.newClient()}
		for i, u := range usages {
			v := jobstest.Must(clients[1].Job(ctx, r.Owned[i].ID, jobs.MaxWait))
			if j := wire.JobOf(v); v.Task.LastTry().Usage != u || j.Seconds != j.Tries[0].Seconds || j.CPUSeconds != u.CPUSeconds || j.MaxRSSBytes != u.MaxRSSBytes || j.Host != u.Host {
				t.Errorf("job %d at the peer: %+v", i, j)
			}
		}
		for by, want := range map[jobs.Sort]string{jobs.SortTime: "32104", jobs.SortCPU: "10324", jobs.SortMemory: "03214", "Host": "20314"} {
			var got string
			s := client.Search{Sort: by, Limit: 2}
			for i, more := 0, true; more; i++ { // each page at the other node
				page, _, err := clients[i%2].Find(ctx, s)
				if err != nil {
					t.Fatal(err)
				}
				for _, v := range page.Jobs {
					got += strings.TrimPrefix(v.Task.Name, "line")
				}
				s.After, more = page.Cursor, page.More
			}
			if got != want {
				t.Errorf("by %s: got jobs %s, want %s", by, got, want)
			}
		}
		first, _, _ := r.Client.Find(ctx, client.Search{Sort: jobs.SortTime, Limit: 1})
		for _, s := range []client.Search{{Sort: "size"}, {Sort: jobs.SortCPU, After: first.Cursor}, {After: first.Cursor}} {
			if _, _, err := r.Client.Find(ctx, s); jobs.CodeOf(err) != jobs.CodeInvalid {
				t.Errorf("%+v: got %v, want a refusal", s, err)
			}
		}

		r.Beat.Host, r.Beat.Hosts = "laptop", []api.HostSlots{{Host: "h1", Slots: 1}, {Host: "h1", Slots: 1}}
		r.Send(4)
		if a := jobstest.Must(r.Client.Runs(ctx, api.JobFilter{}, 0)).Runs[0].Active; a == nil || a.Host != "laptop" || !slices.Equal(a.Hosts, []api.HostSlots{{Host: "h1", Slots: 2}}) {
			t.Errorf("the active run: %+v", a)
		}

		var tasks []client.Task
		for i := range 250 { // their hosts exceed the limit on a request's headers
			tasks = append(tasks, client.Task{Kind: "many", Key: fmt.Sprint(i)})
		}
		var reports []client.OwnReport
		owned := jobstest.Must(r.Client.SubmitOwnBatch(ctx, tasks, "w", time.Hour))
		for i, o := range owned {
			o.Lease.SetUsage(jobs.Usage{Host: fmt.Sprint(i, strings.Repeat("é", 48))})
			reports = append(reports, client.OwnReport{Lease: o.Lease})
		}
		if refused := jobstest.Must(r.Client.ReportOwn(ctx, reports)); len(refused) != len(reports) || errors.Join(refused...) != nil {
			t.Errorf("a large batch: %v", refused)
		}
		if try := jobstest.Must(r.Client.Job(ctx, owned[len(owned)-1].ID, 0)).Task.LastTry(); !strings.HasPrefix(try.Host, fmt.Sprint(len(owned)-1)) {
			t.Errorf("the last job of a large batch: %+v", try)
		}
	})
}
