package server_test

import (
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/node"
	"workmanager/web/api"
	"workmanager/web/client"
)

func TestClient_TakeBatch_readsInputsOfAllSizes(t *testing.T) {
	t.Parallel()
	s, _ := startTasks(t)
	c := &client.Client{URLs: []string{s.URL}}
	defer c.Close()
	sizes := []int{0, api.MaxInlineBytes, api.MaxInlineBytes + 1, 1<<20 + 1}
	for _, size := range append(sizes, 1) {
		if _, err := c.Submit(t.Context(), client.Task{Kind: "k", Name: "ü", Args: []string{"\xff"}, Input: client.Bytes([]byte(strings.Repeat("x", size)))}); err != nil {
			t.Fatal(err)
		}
	}
	taken, err := c.TakeBatch(t.Context(), "k", client.WorkOptions{}, len(sizes))
	if err != nil || len(taken) != len(sizes) {
		t.Fatalf("got %d jobs, %v", len(taken), err)
	}
	var leases []*client.Lease
	for i, job := range taken {
		defer job.Close()
		data, file, err := job.OpenInput(t.Context())
		if file != nil {
			data, err = io.ReadAll(file)
		}
		if err != nil || string(data) != strings.Repeat("x", sizes[i]) || job.Name != "ü" || job.Args[0] != "\xff" || job.Attempt != 1 {
			t.Errorf("job %d: %+v with %d bytes, %v", i, job.Leased, len(data), err)
		}
		leases = append(leases, job.Lease)
	}
	c.Renew(t.Context(), leases, func(*client.Lease) { t.Error("a lease is lost") })
	if taken, err := c.TakeBatch(t.Context(), "other", client.WorkOptions{}, 2); len(taken) > 0 || err != nil {
		t.Errorf("without a job: %v, %v", taken, err)
	}
}

// leaseBatch leases one job as who, and returns the response.
func (o *owners) leaseBatch(who, target string, header ...string) (batch api.LeaseBatch) {
	o.t.Helper()
	_, body := o.must(who, "POST", target+"&jobs=1", "", header...)
	if err := json.Unmarshal([]byte(body), &batch); err != nil {
		o.t.Fatalf("%s leases %q: %v", who, body, err)
	}
	return batch
}

func TestLeaseBatch_looksUpNamesInTheCallersView(t *testing.T) {
	t.Parallel()
	for _, clients := range []string{node.ClientsOwn, node.ClientsAll} {
		o := startServed(t, clients)
		o.enrol("w1", "w1")
		o.must("operator", "PUT", "/v1/programs/prog", `{"command":["cat"]}`)
		for _, who := range []string{"alice", "bob", "mailer"} {
			id := o.id(o.do(who, "POST", "/v1/kinds/revoked/jobs?name="+who, ""))
			o.must(who, "DELETE", "/v1/jobs/"+id, "")
		}
		isShared := clients == node.ClientsAll
		for _, c := range []struct {
			who, kind, name, header, wantLookup string
			wantFound                           bool
		}{
			{"alice", "mail", "alice+send", "revoked", "revoked", true},
			{"alice", "mail", "send+alice", "revoked", "revoked", false},
			{"alice", "mail", "alice", "unused", "unused", false},
			{"alice", "mail", "alice", "", "", false},
			{"alice", "mail", "bob", "revoked", "revoked", isShared},
			{"mailer", "mail", "alice", "revoked", "revoked", isShared},
			{"mailer", "mail", "mailer", "revoked", "revoked", true},
			{"operator", "mail", "bob", "revoked", "revoked", true},
			{"w1", "prog", "alice", "revoked", "", false},
		} {
			o.must("alice", "POST", "/v1/kinds/"+c.kind+"/jobs?name="+c.name, "")
			batch := o.leaseBatch(c.who, "/v1/work/"+c.kind+"?lease=1h", api.HeaderLookup, c.header)
			if batch.Lookup != c.wantLookup || batch.Jobs[0].Found != c.wantFound {
				t.Errorf("--clients %s, %+v: lookup is %q, found is %v", clients, c, batch.Lookup, batch.Jobs[0].Found)
			}
		}
		if status, _, body := o.ask("alice", "POST", "/v1/work/mail?jobs=1", "", api.HeaderLookup, "a,b"); status != http.StatusUnprocessableEntity {
			t.Errorf("an invalid kind in the header: %d %s", status, body)
		}
	}
}

func TestLeaseBatch_reportsLimits(t *testing.T) {
	t.Parallel()
	o := startOwners(t, node.ClientsOwn)
	limit := func(kind string) {
		o.must("operator", "PUT", "/v1/kinds/"+kind+"/limit", `{"concurrency":9}`, "Content-Type", "application/json")
	}
	limit("slow")
	for _, kind := range []string{"fair", "slow@3"} {
		o.must("operator", "PUT", "/v1/kinds/"+kind+"/limit", `{"fair":true}`, "Content-Type", "application/json")
	}
	for _, c := range []struct {
		kind, path string
		want       bool
	}{
		{"fast", "/fast,other", false},
		{"fast", "/fast,slow", true},
		{"fast", "/fast,slow@2", true},
		{"slow@2", "/slow@2", true},
		{"slow", "", true},
		{"fair", "/fair", false},
		{"slow@3", "/slow@3", true},
	} {
		o.must("alice", "POST", "/v1/kinds/"+c.kind+"/jobs?run=r", "")
		if got := o.leaseBatch("alice", "/v1/work"+c.path+"?lease=1h").Limited; got != c.want {
			t.Errorf("%+v: limited is %v", c, got)
		}
	}

	var poll sync.WaitGroup
	defer poll.Wait()
	poll.Go(func() {
		if !o.leaseBatch("alice", "/v1/work/late?wait=25s&worker=poller").Limited {
			t.Error("a limit that was set during the poll is not reported")
		}
	})
	jobstest.Await(t, func() string {
		_, body := o.must("alice", "GET", "/v1/kinds?kind=late", "")
		return body
	}, func(body string) bool { return strings.Contains(body, "poller") })
	limit("late")
	o.must("alice", "POST", "/v1/kinds/late/jobs", "")
}

func TestLeaseBatch_findsANameThatWasSubmittedAtThePeer(t *testing.T) {
	t.Parallel()
	startA, startB := pair(t, func(*node.Config) {})
	a, b := startA(), startB()
	awaitSync(t, a, b)
	a.do("POST", "/v1/kinds/revoked/jobs?name=id1", nil)
	a.do("POST", "/v1/kinds/mail/jobs?name=id1+send", nil)
	leased := jobstest.Await(t, func() answer {
		return b.do("POST", "/v1/work/mail?jobs=1", nil, api.HeaderLookup+": revoked")
	}, func(a answer) bool { return a.status == http.StatusCreated })
	var batch api.LeaseBatch
	leased.into(t, &batch)
	if !batch.Jobs[0].Found {
		t.Errorf("the batch is %+v", batch)
	}
}

func TestLeaseBatch_boundsItsMediumInputsAndKeepsTheSmallOnes(t *testing.T) {
	t.Parallel()
	s, _ := startTasks(t)
	c := &client.Client{URLs: []string{s.URL}}
	defer c.Close()

	const fitting = (2 << 20) / api.MaxInlineBytes
	sizes := append(slices.Repeat([]int{api.MaxInlineBytes}, fitting+2), 4<<10)
	for _, size := range sizes {
		jobstest.Must(c.Submit(t.Context(), client.Task{Kind: "k", Input: client.Bytes(make([]byte, size))}))
	}

	resp := jobstest.Must(http.Post(s.URL+"/v1/work/k?jobs=100", "", nil))
	defer resp.Body.Close()
	var batch api.LeaseBatch
	if err := json.NewDecoder(resp.Body).Decode(&batch); err != nil || len(batch.Jobs) != len(sizes) {
		t.Fatalf("got %d jobs, %v, want %d", len(batch.Jobs), err, len(sizes))
	}

	for i, j := range batch.Jobs {
		want := sizes[i]
		if i == fitting || i == fitting+1 {
			want = 0
		}
		if len(j.Input) != want || j.InputBytes != int64(sizes[i]) {
			t.Errorf("job %d: got %d of %d bytes, want %d of %d", i, len(j.Input), j.InputBytes, want, sizes[i])
		}
	}
}
