package browse

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/bits"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/node/service/programjobs"
	"workmanager/node/service/programjobs/programjobstest"
	peersync "workmanager/sync"
	"workmanager/web/api"
	"workmanager/web/api/wire"
	"workmanager/web/server"
)

// filterModel serves a fixture through the real handler, and predicts the responses from a slice of all jobs.
type filterModel struct {
	*fixture
	handler http.Handler
	rng     *rand.Rand
	all     []jobs.View

	afterDryRun func() // optional; checkAction calls it before the action
}

func newFilterModel(t *testing.T, rng *rand.Rand) *filterModel {
	f := newFixture(t)
	handler := server.New(server.Config{Reader: f.Queue, Browser: f.Browser, Pair: f.Commit.Pair, Node: "a", Limits: jobs.DefaultLimits()})
	return &filterModel{fixture: f, handler: handler, rng: rng}
}

func pick[T any](rng *rand.Rand, from ...T) T { return from[rng.IntN(len(from))] }

// ormCode is the start of an error that has its cause at the end.
var ormCode = "Invalid invocation: " + strings.Repeat("const row = await db.find(query); ", 7)

// modelErrors has quoted values, long numbers, the names of jobs, and causes that differ only in their end.
var modelErrors = []string{
	"no space", "cannot read 'locale'", "cannot read 'token'",
	"customer 100234 not found", "customer 100777 not found", "port 5432 refused", "table 'users' 100234 is locked",
	"in-1 is empty", "in-2 is empty",
	ormCode + "Unique constraint failed for 'in-1'.", ormCode + "No record 100234 was found.",
}

// modelStderr is the stderr of every failed attempt. It would match most filters, if they searched it.
var modelStderr = []byte(strings.Join(modelErrors, "\n"))

// seed adds about 200 jobs in every state. The clock then stands still, so no delay ends.
func (m *filterModel) seed() {
	ctx, rng := m.t.Context(), m.rng
	var toFail, toCancel []jobs.ID
	for batch := range 4 {
		m.now = m.now.Add(time.Second)
		var orders []jobs.TaskSpec
		var hashJobs []jobs.Job
		for i := range 50 {
			o := m.randomOrder(jobs.ID{byte(batch), byte(i), 1})
			switch {
			case i < 5:
				hashJobs = append(hashJobs, jobs.Job{ID: o.ID, V1: jobs.Value{1}, Iterations: 9, Owner: o.Owner})
			case i == 5:
				o.Group, o.Needs.Arch = jobs.Group{}, jobs.NoArch
				fallthrough
			default:
				orders = append(orders, o)
			}
			if i == 0 || i == 5 {
				toFail = append(toFail, o.ID)
			} else if i%10 == 1 {
				toCancel = append(toCancel, o.ID)
			}
		}
		for _, out := range jobstest.Must(m.tasks.Dispatcher.Submit(ctx, orders, jobs.AckDefault)) {
			jobstest.Must(0, out.Err)
		}
		jobstest.Must(m.Queue.Enqueue(ctx, hashJobs, jobs.AckDefault))
	}
	jobstest.Must(m.Commit.Update(ctx, toFail, jobs.AckDefault, func(_ int, j jobs.Job, at store.Clock) (jobs.Job, bool) {
		return j.Fail(pick(rng, modelErrors...), at())
	}, nil))
	jobstest.Must(m.Queue.Cancel(ctx, toCancel, false, jobs.AckDefault))
	jobstest.Must(m.Queue.Cancel(ctx, toCancel[:4], true, jobs.AckDefault))
	var reports []jobs.TaskReport
	for range 70 {
		lease := jobstest.Must(m.tasks.Dispatcher.Lease(ctx, jobs.LeaseQuery{Kinds: []string{"mail", "charge"}, Worker: "w", TTL: time.Hour}))
		if r, ok := m.randomReport(jobs.TaskReport{Ticket: lease.Ticket}); ok {
			reports = append(reports, r)
		}
	}
	jobstest.Must(m.tasks.Dispatcher.Report(ctx, reports))
	m.load()
}

// randomReport gives a report an outcome. It returns false if the job is to keep running.
func (m *filterModel) randomReport(r jobs.TaskReport) (jobs.TaskReport, bool) {
	switch m.rng.IntN(7) {
	case 0:
		return r, false
	case 1:
		r.Output = jobstest.Must(m.tasks.Blobs.Receive(m.t.Context(), strings.NewReader("out")))
	case 2:
		r.Back, r.RetryAfter = true, time.Hour
	default:
		r.Error, r.Final = pick(m.rng, modelErrors...), pick(m.rng, true, false)
		r.Stderr = modelStderr
	}
	return r, true
}

// addJobs adds a hash job and 20 program jobs, which reach random states, the newest first.
func (m *filterModel) addJobs() {
	ctx := m.t.Context()
	newID := func() jobs.ID {
		m.submitted++
		return jobs.ID{byte(m.submitted >> 8), byte(m.submitted), 2}
	}
	jobstest.Must(m.Queue.Enqueue(ctx, []jobs.Job{{ID: newID(), V1: jobs.Value{1}, Iterations: 9, Owner: "bob"}}, jobs.AckDefault))

	orders := make([]jobs.TaskSpec, 20)
	for i := range orders {
		o := m.randomOrder(newID())
		if i%2 == 0 {
			o.Group, o.RunAt = jobs.Group{}, time.Time{}
			o.Worker, o.TTL = "w", time.Hour
		}
		orders[i] = o
	}

	var reports []jobs.TaskReport
	for i, out := range slices.Backward(jobstest.Must(m.tasks.Dispatcher.Submit(ctx, orders, jobs.AckDefault))) {
		jobstest.Must(0, out.Err)
		if r, ok := m.randomReport(jobs.TaskReport{Ticket: out.Ticket}); ok && orders[i].TTL > 0 {
			reports = append(reports, r)
		}
	}
	jobstest.Must(m.tasks.Dispatcher.Report(ctx, reports))
	jobstest.Must(m.Queue.Cancel(ctx, []jobs.ID{orders[len(orders)-1].ID}, false, jobs.AckDefault))
	m.load()
}

func (m *filterModel) randomOrder(id jobs.ID) jobs.TaskSpec {
	rng := m.rng
	o := jobs.TaskSpec{
		ID: id, Owner: pick(rng, "alice", "bob"), Name: pick(rng, "", "in-1", "in-2", "IN-1", "out-1"), Retries: 1,
		Tags:   jobs.Tags{Run: pick(rng, "", "logs~1", "logs~2"), Label: pick(rng, "", "day", "night")},
		Action: jobs.Action{Kind: pick(rng, "mail", "charge")},
	}
	if key := pick(rng, "", "acct-7", "acct-8"); key != "" {
		o.Group = jobs.Group{Key: key, Mode: pick(rng, jobs.Ordered, jobs.Parallel, jobs.Parallel)}
	}
	if rng.IntN(8) == 0 {
		o.RunAt = m.now.Add(time.Hour)
	}
	return o
}

func (m *filterModel) load() {
	m.all = jobstest.Must(m.Queue.Jobs(m.t.Context(), jobs.ListQuery{Limit: 1000})).Jobs
}

func taskOf(v *jobs.View) jobs.Task { return *cmp.Or(v.Task, &jobs.Task{}) }

func hasState(v *jobs.View, state string) bool {
	if !jobs.Waiting(state).IsValid() || v.State() != jobs.StateQueued {
		return state == "" || state == string(v.State())
	}
	return state == strings.Replace(wire.JobOf(*v).Delayed, api.DelayedRetry, "retrying", 1)
}

// errorOf returns the error to which a filter with the given state applies, or "".
func errorOf(v *jobs.View, state string) string {
	if tries := taskOf(v).Tries; state == "retrying" && len(tries) > 0 {
		return tries[len(tries)-1].Error
	}
	if v.Rank == jobs.Failed {
		return v.Err
	}
	return ""
}

// keyOf returns the key of errorOf.
func keyOf(v *jobs.View, state string) string {
	return jobs.ErrorKey(errorOf(v, state), taskOf(v).Name)
}

// keysOf returns keyOf, with and without its quoted values.
func keysOf(v *jobs.View, state string) []string {
	key := keyOf(v, state)
	return []string{key, jobs.MaskQuoted(key)}
}

func containsFold(s, part string) bool {
	return strings.Contains(strings.ToLower(s), strings.ToLower(part))
}

// matches is the definition of the filters.
func matches(f *api.JobFilter, v *jobs.View) bool {
	if !hasState(v, f.State) {
		return false
	}
	t := taskOf(v)
	since, _ := time.Parse(time.RFC3339Nano, f.Since) // zero if empty
	is := func(want, got string) bool { return want == "" || want == got }
	isKey := func(key string) bool { return slices.Contains(f.ErrorKeys, key) }
	hasText := func(s string) bool { return containsFold(s, f.Error) }
	return !slices.Contains([]bool{
		is(f.Kind, cmp.Or(v.Kind, jobs.ChainKind)),
		is(f.Run, t.Tags.Run) || strings.HasPrefix(t.Tags.Run, f.Run+"~"),
		is(f.Label, t.Tags.Label),
		is(f.Group, t.Group.Key),
		is(f.Owner, v.Owner),
		is(f.Name, t.Name),
		strings.HasPrefix(strings.ToLower(t.Name), strings.ToLower(f.Search)),
		f.Error == "" || hasText(errorOf(v, f.State)) || slices.ContainsFunc(keysOf(v, f.State), hasText),
		is(f.ErrorText, errorOf(v, f.State)),
		f.ErrorKeys == nil || slices.ContainsFunc(keysOf(v, f.State), isKey),
		!v.CreatedAt.Before(since),
	}, false)
}

// selected returns the jobs that match f, and separately the number of purged ones, which a count may include.
func (m *filterModel) selected(f api.JobFilter) (views []jobs.View, purged int64) {
	for i := range m.all {
		v := &m.all[i]
		switch {
		case !matches(&f, v):
		case v.Purged:
			purged++
		default:
			views = append(views, *v)
		}
	}
	return views, purged
}

// partOf returns one to three consecutive words of s, sometimes in upper case.
func partOf(rng *rand.Rand, s string) string {
	words := strings.Fields(s)
	words = words[max(len(words)-8, 0):] // long errors differ in their end
	words = words[rng.IntN(len(words)):]
	part := strings.Join(words[:min(1+rng.IntN(3), len(words))], " ")
	return pick(rng, part, strings.ToUpper(part))
}

// filterLike returns a filter with the given parameters. It takes their values from v, so that few filters are empty.
func filterLike(rng *rand.Rand, v *jobs.View, state string, params []string) api.JobFilter {
	t := taskOf(v)
	failure := cmp.Or(errorOf(v, state), modelErrors[1])
	key := cmp.Or(pick(rng, keysOf(v, state)...), failure)
	values := map[string]string{
		"kind": cmp.Or(v.Kind, jobs.ChainKind), "run": cmp.Or(t.Tags.Run, "logs"), "label": cmp.Or(t.Tags.Label, "day"),
		"group": cmp.Or(t.Group.Key, "acct-7"), "owner": v.Owner, "name": cmp.Or(t.Name, "in-1"), "q": cmp.Or(t.Name, "in")[:2],
		"error": partOf(rng, pick(rng, failure, key)), "error_text": failure, "since": v.CreatedAt.Format(time.RFC3339Nano),
	}
	f := api.JobFilter{State: state}
	for _, name := range params {
		if name == "error_key" {
			f.ErrorKeys = []string{key}
			continue
		}
		if values[name] == "" {
			panic("the model lacks the filter " + name)
		}
		*f.Params()[name] = values[name]
	}
	return f
}

func (m *filterModel) request(method, target string, body, out any) (status int) {
	r := httptest.NewRequest(method, target, bytes.NewReader(jobstest.Must(json.Marshal(body))))
	if body == nil {
		r = httptest.NewRequest(method, target, nil)
	}
	r.Header.Set("Content-Type", "application/json")
	w := httptest.NewRecorder()
	m.handler.ServeHTTP(w, r)
	if w.Code == http.StatusOK {
		jobstest.Must(0, json.Unmarshal(w.Body.Bytes(), out))
	} else if w.Code != http.StatusUnprocessableEntity {
		m.t.Fatalf("%s %s: %d %s", method, target, w.Code, w.Body)
	}
	return w.Code
}

func queryOf(f api.JobFilter) string {
	q := url.Values{"error_key": f.ErrorKeys}
	for name, value := range f.Params() {
		if *value != "" {
			q.Set(name, *value)
		}
	}
	return q.Encode()
}

func sortedIDs(views []jobs.View) (ids []string) {
	for _, v := range views {
		ids = append(ids, v.ID.String())
	}
	slices.Sort(ids)
	return ids
}

func (m *filterModel) checkList(f api.JobFilter, order string) {
	views, purged := m.selected(f)
	want := sortedIDs(views)
	var got []string
	for page := (api.JobList{More: true}); page.More; {
		after := page.Cursor
		page = api.JobList{}
		m.request("GET", fmt.Sprintf("/v1/jobs?%s&order=%s&limit=%d&after=%s", queryOf(f), order, 2+len(want)/2, after), nil, &page)
		for _, j := range page.Jobs {
			if !j.Purged {
				got = append(got, j.ID)
			}
		}
		if after != "" {
			continue
		}
		count := jobs.Totals(*page.Totals).Of(jobs.State(f.State))
		if page.Matched != nil {
			count = page.Matched.Jobs
		}
		if extra := count - int64(len(want)); extra < 0 || extra > purged {
			m.t.Fatalf("%s: counted %d jobs, want %d", queryOf(f), count, len(want))
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		m.t.Fatalf("%s, %s first: listed %q, want %q", queryOf(f), order, got, want)
	}
}

func (m *filterModel) checkFailures(f api.JobFilter) {
	isSupported := f.Name == "" && f.Search == ""
	if !isSupported || f.State != "failed" && f.State != "retrying" {
		return
	}
	got, want := map[[2]string]int64{}, map[[2]string]int64{}
	views, _ := m.selected(f)
	for _, v := range views {
		want[[2]string{keyOf(&v, f.State), cmp.Or(v.Kind, jobs.ChainKind)}]++
	}
	var list api.FailureList
	m.request("GET", "/v1/failures?limit=100&"+queryOf(f), nil, &list)
	for _, failure := range list.Failures {
		for _, k := range failure.ByKind {
			got[[2]string{failure.ErrorKey, k.Kind}] = k.Jobs
			failure.Jobs -= k.Jobs
			if m.now.Sub(k.LastAt).Abs() > time.Second {
				m.t.Fatalf("%s: the last failure was at %v, want %v", queryOf(f), k.LastAt, m.now)
			}
		}
		if failure.Jobs != 0 {
			m.t.Fatalf("%s: the kinds of %q do not add up", queryOf(f), failure.ErrorKey)
		}
	}
	if !maps.Equal(got, want) {
		m.t.Fatalf("%s: failures %v, want %v", queryOf(f), got, want)
	}
}

// checkSummaries checks the failed jobs that a filter without a state counts by kind and by run.
func (m *filterModel) checkSummaries(f api.JobFilter) {
	got, want := map[string]int64{}, map[string]int64{}
	views, _ := m.selected(f)
	for _, v := range views {
		want["kind "+cmp.Or(v.Kind, jobs.ChainKind)]++
		if run := taskOf(&v).Tags.Run; run != "" {
			want["run "+run]++
		}
	}
	var kinds api.KindList
	m.request("GET", "/v1/kinds?"+queryOf(f), nil, &kinds)
	for _, k := range kinds.Kinds {
		got["kind "+k.Kind] += k.Totals.Failed
	}
	var runs api.RunList
	m.request("GET", "/v1/runs?"+queryOf(f), nil, &runs)
	for _, r := range runs.Runs {
		got["run "+r.Run] += r.Totals.Failed
	}
	if !maps.Equal(got, want) {
		m.t.Fatalf("%s: counted %v, want %v", queryOf(f), got, want)
	}
}

// wouldChange returns the jobs that an action changes.
func (m *filterModel) wouldChange(do string, f api.JobFilter) []jobs.View {
	views, _ := m.selected(f)
	return slices.DeleteFunc(views, func(v jobs.View) bool {
		switch do {
		case api.DoRetry:
			return v.Rank != jobs.Failed || taskOf(&v).IsLocalOnly()
		case api.DoCancel:
			return v.Ended()
		}
		return false
	})
}

// post starts an action and returns its final progress, or false if the request is invalid.
func (m *filterModel) post(req api.ActionRequest) (a api.Action, isValid bool) {
	status := m.request("POST", "/v1/jobs/actions", req, &a)
	m.running.Wait()
	if status == http.StatusOK && !a.Ended {
		m.request("GET", "/v1/actions/"+a.ID, nil, &a)
	}
	return a, status == http.StatusOK
}

// checkAction checks a dry run, and then the action unless it changes jobs and mayChange is false.
func (m *filterModel) checkAction(do string, f api.JobFilter, mayChange bool) {
	dry, isValid := m.post(api.ActionRequest{Do: do, Filter: &f, DryRun: true})
	if isValid != (do != api.DoReschedule || jobs.Waiting(f.State).IsDelay()) {
		m.t.Fatalf("%s %s: valid is %t", do, queryOf(f), isValid)
	}
	if !isValid {
		return
	}
	want := sortedIDs(m.wouldChange(do, f))
	if *dry.WouldChange != int64(len(want)) || dry.Changed != 0 {
		m.t.Fatalf("%s %s: %d would change, want %d", do, queryOf(f), *dry.WouldChange, len(want))
	}
	if len(want) > 0 && !mayChange {
		return
	}
	if m.afterDryRun != nil && dry.Jobs > 0 {
		m.afterDryRun()
	}
	a, _ := m.post(api.ActionRequest{Do: do, Filter: &f, Expect: &dry.Jobs, Until: dry.Until})
	if a.Changed != *dry.WouldChange || a.Changed+a.Skipped != dry.Jobs || a.Error != "" {
		m.t.Fatalf("%s %s: %+v, want %d of %d changed", do, queryOf(f), a, *dry.WouldChange, dry.Jobs)
	}
	if dry.Jobs == 0 || !mayChange {
		return // the next comparison reveals any change
	}
	before := m.all
	m.load()
	var changed []jobs.View
	for i, v := range m.all {
		// A job may also be held or released because another job of its group has changed.
		isRescheduled := do == api.DoReschedule && taskOf(&before[i]).IsDelayed() != taskOf(&v).IsDelayed()
		if v.Rank != before[i].Rank || v.Purged != before[i].Purged || isRescheduled {
			changed = append(changed, v)
		}
	}
	if got := sortedIDs(changed); !slices.Equal(got, want) {
		m.t.Fatalf("%s %s: changed %q, want %q", do, queryOf(f), got, want)
	}
}

// TestFilters_matchModel tries every subset of the filters with every state at soak size, and otherwise
// each single filter and a sample of the rest. Each is checked in a list with its count, a dry run and an action.
func TestFilters_matchModel(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	params := append(slices.Sorted(maps.Keys(new(api.JobFilter).Params())), "error_key")
	params = slices.DeleteFunc(params, func(name string) bool { return name == "state" })
	isSoak := tier.IsSoak()
	sparsity := tier.Repeats(200, 20)
	for i, state := range modelStates {
		t.Run(cmp.Or(state, "any"), func(t *testing.T) {
			t.Parallel()
			rng := rand.New(rand.NewPCG(72, uint64(i)))
			var subsets []filterSubset
			for set := range uint(1) << len(params) {
				isSampled := bits.OnesCount(set) <= 1 || rng.IntN(sparsity*bits.OnesCount(set)) < 2
				if isSoak || isSampled {
					subsets = append(subsets, filterSubset{subsetOf(params, set), isSampled})
				}
			}
			for len(subsets) > 0 {
				t.Run("store", func(t *testing.T) { subsets = checkUntilDepleted(t, rng, state, subsets) })
				if t.Failed() {
					return
				}
			}
		})
	}
}

// Jobs end in another order than they were submitted, and more arrive between each dry run and its action.
func TestAct_takesExactlyTheCountedJobsOfAnyFilter(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	params := []string{"kind", "run", "label", "group", "owner", "name", "q", "error", "error_text", "error_key", "since"}
	for i, state := range modelStates {
		t.Run(cmp.Or(state, "any"), func(t *testing.T) {
			t.Parallel()
			rng := rand.New(rand.NewPCG(200, uint64(i)))
			m := newFilterModel(t, rng)
			m.seed()
			m.afterDryRun = m.addJobs

			// The last filter has only the state.
			for _, size := range []int{2, 2, 2, 1, 1, 1, 1, 0} {
				m.completeOldestHashJob()
				left, _ := m.selected(api.JobFilter{State: state})
				if len(left) == 0 {
					m.addJobs()
					continue
				}

				rng.Shuffle(len(params), func(i, j int) { params[i], params[j] = params[j], params[i] })
				f := filterLike(rng, new(pick(rng, left...)), state, params[:size])
				m.checkAction(m.pickAction(f), f, true)
			}
		})
	}
}

func (m *filterModel) completeOldestHashJob() {
	i := slices.IndexFunc(m.all, func(v jobs.View) bool { return v.Kind == "" && !v.Ended() })
	if i >= 0 {
		m.completeByID(m.all[i].ID)
		m.load()
	}
}

// TestFilters_byErrorMatchModel tries every word and every key of the model's errors in each reader.
func TestFilters_byErrorMatchModel(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	m := newFilterModel(t, rand.New(rand.NewPCG(79, 0)))
	m.seed()
	for _, state := range []string{"failed", "retrying"} {
		parts := map[string]bool{"customer 100234": true, "CUSTOMER # NOT": true, "0023": true, "999999": true, "%": true}
		keys := map[string]bool{}
		views, _ := m.selected(api.JobFilter{State: state})
		for _, v := range views {
			for _, key := range keysOf(&v, state) {
				keys[key] = true
			}
			for word := range strings.FieldsSeq(errorOf(&v, state) + " " + keyOf(&v, state)) {
				parts[word] = true
			}
		}
		var filters []api.JobFilter
		for _, part := range slices.Sorted(maps.Keys(parts)) {
			filters = append(filters, api.JobFilter{State: state, Error: part})
		}
		for _, key := range slices.Sorted(maps.Keys(keys)) {
			filters = append(filters, api.JobFilter{State: state, Error: key}, api.JobFilter{State: state, ErrorKeys: []string{key}})
		}
		for _, text := range modelErrors {
			filters = append(filters, api.JobFilter{State: state, ErrorText: text})
		}
		for _, text := range []string{"NO SPACE", "no spac", "customer # not found"} {
			filters = append(filters, api.JobFilter{State: state, ErrorText: text})
		}
		for _, f := range filters {
			m.checkList(f, "newest")
			m.checkFailures(f)
			m.checkAction(api.DoPurge, f, false)
			if state == "failed" {
				f.State = ""
				m.checkSummaries(f)
			}
		}
	}
}

func TestAct_cancelByErrorLeavesJobsWithOtherNumbers(t *testing.T) {
	m := newFilterModel(t, nil)
	var ids []string
	for _, why := range []string{"customer 100234 not found", "customer 100777 not found", "port 5432 refused"} {
		ids = append(ids, m.submit(1, 1).String())
		lease := jobstest.Must(m.tasks.Dispatcher.Lease(m.alice, jobs.LeaseQuery{Kind: "gzip", Worker: "w", TTL: time.Minute}))
		jobstest.Must(m.tasks.Dispatcher.Report(m.alice, []jobs.TaskReport{{Ticket: lease.Ticket, Error: why}}))
	}
	m.post(api.ActionRequest{Do: api.DoCancel, Filter: &api.JobFilter{State: "retrying", Error: "100234"}})
	m.load()
	cancelled, _ := m.selected(api.JobFilter{State: "cancelled"})
	if got := sortedIDs(cancelled); !slices.Equal(got, ids[:1]) {
		t.Errorf("cancelled %q, want %q", got, ids[:1])
	}
}

type filterSubset struct {
	params    []string
	isSampled bool // checked in both orders and with every action, instead of one of each
}

func subsetOf(all []string, set uint) (subset []string) {
	for i, s := range all {
		if set>>i&1 == 1 {
			subset = append(subset, s)
		}
	}
	return subset
}

// checkUntilDepleted checks filters on a new store until their actions have changed two thirds of the jobs in a
// state, and returns the remaining filters.
func checkUntilDepleted(t *testing.T, rng *rand.Rand, state string, subsets []filterSubset) []filterSubset {
	m := newFilterModel(t, rng)
	m.seed()
	initial, _ := m.selected(api.JobFilter{State: state})
	for i, subset := range subsets {
		left, _ := m.selected(api.JobFilter{State: state})
		if len(left) <= len(initial)/3 {
			return subsets[i:]
		}
		f := filterLike(rng, new(pick(rng, left...)), state, subset.params)
		if subset.isSampled {
			m.checkList(f, "oldest")
			m.checkList(f, "newest")
			for _, do := range modelActions {
				m.checkAction(do, f, false)
			}
		} else {
			m.checkList(f, pick(rng, "oldest", "newest"))
		}
		m.checkFailures(f)
		m.checkAction(m.pickAction(f), f, true)
	}
	return nil
}

var modelStates = []string{"", "queued", "leased", "completed", "failed", "cancelled", "retrying", "snoozed", "scheduled", "held"}

var modelActions = []string{api.DoRetry, api.DoCancel, api.DoPurge, api.DoReschedule}

// pickAction returns a valid action for a filter, if possible one that changes jobs.
func (m *filterModel) pickAction(f api.JobFilter) string {
	var valid, changing []string
	for _, do := range modelActions {
		if do == api.DoReschedule && !jobs.Waiting(f.State).IsDelay() {
			continue
		}
		valid = append(valid, do)
		if len(m.wouldChange(do, f)) > 0 {
			changing = append(changing, do)
		}
	}
	if len(changing) > 0 {
		return pick(m.rng, changing...)
	}
	return pick(m.rng, valid...)
}

func TestJobFilter_paramsHasEveryField(t *testing.T) {
	var f api.JobFilter
	for name, value := range f.Params() {
		*value = name
	}
	for field, value := range reflect.ValueOf(f).Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name != "error_key" && value.String() != name {
			t.Errorf("Params lacks %s under the name %q", field.Name, name)
		}
	}
}

func TestAct_filterByGroupOrWaitingStopsNoRun(t *testing.T) {
	f := newFixture(t)
	beat := jobs.Invocation{InvocationKey: jobs.InvocationKey{Owner: "alice", Run: "logs~1", ID: "i"}, Kind: "gzip", Total: 10}
	jobstest.Must(f.Heartbeat(f.alice, beat))
	for _, filter := range []jobs.Filter{{Group: "acct-7"}, {Waiting: jobs.WaitHeld}} {
		a := jobstest.Must(f.act(f.alice, api.ActionRequest{Do: api.DoCancel}, filter))
		totals := jobstest.Must(f.Totals(f.alice, filter))
		if a.Runs != 0 || totals.Queued != 0 || jobstest.Must(f.Heartbeat(f.alice, beat)).Cancelled {
			t.Errorf("%+v covers the run: %+v, %+v", filter, a, totals)
		}
	}
}

func TestAct_dryRunExcludesJobsWhoseInputHasExpired(t *testing.T) {
	f := newFixture(t)
	input := jobstest.Must(f.tasks.Blobs.Receive(f.alice, strings.NewReader("in")))
	order := jobs.TaskSpec{ID: jobs.ID{9}, Owner: "alice", Action: jobs.Action{Kind: "gzip"}, Input: input}
	jobstest.Must(f.tasks.Dispatcher.Submit(f.alice, []jobs.TaskSpec{order}, jobs.AckDefault))
	withoutInput := f.submit(1, 0)
	f.work("w", "bad header")
	f.work("w", "bad header")
	jobstest.Must(0, f.Store.Leases.ExpireBlobs(t.Context(), f.now.AddDate(10, 0, 0)))

	req := api.ActionRequest{Do: api.DoRetry, DryRun: true}
	byFilter := jobstest.Must(f.act(f.alice, req, jobs.Filter{}))
	byID := jobstest.Must(f.Act(f.alice, req, []jobs.ID{order.ID, withoutInput, {8}}, jobs.ListQuery{}))
	ofOthers := jobstest.Must(f.Act(f.bob, req, []jobs.ID{withoutInput}, jobs.ListQuery{}))
	req.DryRun = false
	changed := jobstest.Must(f.act(f.alice, req, jobs.Filter{})).Changed
	if got := []int64{*byFilter.WouldChange, *byID.WouldChange, *ofOthers.WouldChange, changed}; !slices.Equal(got, []int64{1, 1, 0, 1}) {
		t.Errorf("by filter, by ID, for another client and in fact: %d jobs change, want 1, 1, 0 and 1", got)
	}
}

func TestAct_rescheduleMovesRetriesByAtMostADay(t *testing.T) {
	m := newFilterModel(t, rand.New(rand.NewPCG(72, 0)))
	m.now = time.Now().Add(-time.Minute)
	m.seed()
	for _, test := range []struct {
		state, delay string
		moves        bool
	}{{"retrying", "2h", true}, {"retrying", "2d", false}, {"snoozed", "2d", false}, {"scheduled", "2d", true}} {
		req := api.ActionRequest{Do: api.DoReschedule, Filter: &api.JobFilter{State: test.state}, Delay: test.delay, DryRun: true}
		dry, _ := m.post(req)
		req.DryRun = false
		a, _ := m.post(req)
		if a.Jobs == 0 || a.Changed != *dry.WouldChange || (a.Changed == a.Jobs) != test.moves {
			t.Errorf("%+v: %+v, after a dry run with %d changes", test, a, *dry.WouldChange)
		}
	}
	for _, req := range []api.ActionRequest{
		{Do: api.DoCancel, Filter: &api.JobFilter{}, Delay: "1h"},
		{Do: api.DoReschedule, Filter: &api.JobFilter{}},
		{Do: api.DoReschedule, Filter: &api.JobFilter{State: "retrying"}, Delay: "soon"},
		{Do: api.DoReschedule, Filter: &api.JobFilter{State: "retrying"}, Delay: "1h", RunAt: "2026-01-01T00:00:00Z"},
	} {
		if _, isValid := m.post(req); isValid {
			t.Errorf("%+v was accepted", req)
		}
	}
}

func TestAct_rescheduleByIDMovesOnlyThoseJobs(t *testing.T) {
	m := newFilterModel(t, rand.New(rand.NewPCG(72, 0)))
	m.now = time.Now().Add(-time.Minute)
	m.seed()
	list := func(state string) []api.Job {
		var l api.JobList
		m.request(http.MethodGet, "/v1/jobs?state="+state, nil, &l)
		return l.Jobs
	}
	before := list("scheduled")
	req := api.ActionRequest{Do: api.DoReschedule, IDs: []string{before[0].ID, list("retrying")[0].ID, list("failed")[0].ID}, DryRun: true}
	dry, _ := m.post(req)
	req.DryRun = false
	if a, _ := m.post(req); a.Changed != 2 || a.Skipped != 1 || *dry.WouldChange != 2 {
		t.Errorf("%+v, after a dry run with %d changes", a, *dry.WouldChange)
	}
	if left := len(list("scheduled")); left != len(before)-1 {
		t.Errorf("%d of %d jobs are still scheduled", left, len(before))
	}
}

func TestCountByReading_countsUnreadJobsAsChanging(t *testing.T) {
	f := newFixture(t)
	var ids []jobs.ID
	for i := range 7 {
		ids = append(ids, f.submit(1, 0))
		f.work("w", fmt.Sprint("error ", i))
	}
	jobstest.Must(f.Queue.Cancel(f.alice, []jobs.ID{ids[0], ids[6]}, true, jobs.AckDefault))
	q := jobs.ListQuery{Limit: 2, Filter: &jobs.Filter{Exhaustive: true}} // without a state, the purged jobs are listed
	for limit, want := range map[int64]int64{4: 6, 8: 5} {
		if got := jobstest.Must(f.countByReading(f.alice, &action{Do: api.DoRetry, Jobs: 7}, q, limit)); got != want {
			t.Errorf("with the limit %d, %d jobs would change, want %d", limit, got, want)
		}
	}
}

func TestFailures_refusesOtherStates(t *testing.T) {
	m := newFilterModel(t, nil)
	for state, want := range map[string]int{
		"failed": 200, "retrying": 200, "": 422, "queued": 422, "retyring": 422, "snoozed": 422, "scheduled": 422, "held": 422,
	} {
		w := httptest.NewRecorder()
		m.handler.ServeHTTP(w, httptest.NewRequest("GET", "/v1/failures?state="+state, nil))
		if w.Code != want {
			t.Errorf("state=%s: got %d, want %d", state, w.Code, want)
		}
	}
}

func TestFailures_samplesRetryingJobs(t *testing.T) {
	m := newFilterModel(t, rand.New(rand.NewPCG(72, 0)))
	m.seed()
	filter := jobs.Filter{Waiting: jobs.WaitRetrying, Error: "locale"}
	l := jobstest.Must(m.Failures(t.Context(), filter, 10)).Failures
	if len(l) != 1 || l[0].Example != "'locale'" || !slices.Equal(l[0].Workers, []string{"w"}) {
		t.Errorf("failures = %+v, want one with an example and a worker", l)
	}
}

func TestAct_rescheduleIsUnavailableWhileBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // Act returns the error only within actionWait
		n := programjobstest.Open(t, t.TempDir(), store.Options{Now: time.Now}, programjobs.Config{})
		t.Cleanup(func() { _ = n.Store.Close() })
		// This engine never runs, so it never reads its peer's feed.
		n.Commit.Pair = peersync.New(peersync.Config{Node: "a", Join: []string{"127.0.0.1:0"}, Now: time.Now}, n.Store.Replica, nil)
		b := New(Config{Store: n.Store.Parts, Commit: n.Commit, Queue: n.Queue})
		q := jobs.ListQuery{State: jobs.StateQueued, Filter: &jobs.Filter{Waiting: jobs.WaitRetrying}}
		for _, isDry := range []bool{true, false} {
			a, err := b.Act(t.Context(), api.ActionRequest{Do: api.DoReschedule, DryRun: isDry}, nil, q)
			if jobs.CodeOf(err) != jobs.CodeUnavailable {
				t.Errorf("dry run %t: %+v, %v; want the code unavailable", isDry, a, err)
			}
		}
	})
}
