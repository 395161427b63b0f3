package integration

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/node"
	"workmanager/node/tests/nodetest"
	"workmanager/web/api"
	"workmanager/web/client"
)

// stepTest runs handlers with steps at a node in virtual time, and records which functions of steps are called.
type stepTest struct {
	*testing.T
	c   *client.Client
	log jobstest.Buffer

	mu    sync.Mutex
	calls []string
}

// stepHandler is a handler whose input and output are JSON.
type stepHandler = func(ctx context.Context, input string, job client.Leased) (any, error)

func withSteps(t *testing.T, test func(*stepTest), changes ...func(*node.Config)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, transport := nodetest.StartVirtual(t, changes...)
		c := &client.Client{URLs: []string{"http://" + n.Addr()}, HTTP: &http.Client{Transport: transport}}
		t.Cleanup(c.Close)
		test(&stepTest{T: t, c: c})
	})
}

// steps returns the first page of a job's saved steps.
func (s *stepTest) steps(id jobs.ID) []api.Step {
	resp := jobstest.Must(s.c.HTTP.Get(s.c.URLs[0] + "/v1/jobs/" + id.String() + "/steps"))
	defer resp.Body.Close()

	var page api.StepList
	jobstest.Check(s.T, json.NewDecoder(resp.Body).Decode(&page))
	return page.Steps
}

// links returns the name, type and value of each step on the first page.
func (s *stepTest) links(id jobs.ID) (links []string) {
	for _, step := range s.steps(id) {
		links = append(links, fmt.Sprintf("%s, %s, %s", step.Name, step.Type, step.Value))
	}
	return links
}

// serve serves the kind k with one slot.
func (s *stepTest) serve(h stepHandler) (stop func()) {
	return startServe(s.T, s.c, client.ServeOptions{Log: slog.New(slog.NewTextHandler(&s.log, nil))}, client.JSONHandler(h))
}

func (s *stepTest) submit() jobs.ID { return submitToK(s.T, s.c, client.Task{Retries: 3}) }

// run serves h, and returns the result of one job.
func (s *stepTest) run(h stepHandler) string {
	s.serve(h)
	return s.result(s.submit())
}

// result waits for a job's end, and returns its output, or else its number of failures and its error.
func (s *stepTest) result(id jobs.ID) string {
	v := jobstest.Must(s.c.Job(s.Context(), id, 5*time.Minute))
	if v.Rank != jobs.Completed {
		return fmt.Sprintf("%s after %d: %s", v.State(), len(v.Task.Tries), v.Err)
	}
	var output strings.Builder
	jobstest.Check(s, s.c.Output(s.Context(), id, &output))
	return output.String()
}

// awaitSuspension returns what a job waits for, once it does.
func (s *stepTest) awaitSuspension(id jobs.ID) *jobs.WaitSummary {
	awaitView(s.T, s.c, id, func(v jobs.View) bool { return v.Task.WaitsFor() != nil })
	return jobstest.Must(s.c.Job(s.Context(), id, 0)).Task.WaitsFor()
}

// record notes a call, and returns how often it has been made.
func (s *stepTest) record(name string) (count int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls = append(s.calls, name)
	for _, call := range s.calls {
		if call == name {
			count++
		}
	}
	return count
}

// step runs a step that takes d, and returns its name.
func (s *stepTest) step(ctx context.Context, job client.Leased, name string, d time.Duration) (string, error) {
	return job.Step(ctx, name, func(ctx context.Context) (string, error) {
		s.record(name)
		select {
		case <-time.After(d):
			return name, nil
		case <-ctx.Done():
			return "", ctx.Err()
		}
	})
}

func (s *stepTest) want(got, want, wantCalls string) {
	s.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if calls := strings.Join(s.calls, " "); got != want || calls != wantCalls {
		s.Errorf("got %s with the calls %q, want %s with %q", got, calls, want, wantCalls)
	}
}

var errFlaky = errors.New("flaky")

func errorOf[T any](_ T, err error) error { return err }

func TestStep_retryRepeatsOnlyTheFailedStep(t *testing.T) {
	t.Parallel()
	for name, loop := range workerLoops {
		t.Run(name, func(t *testing.T) {
			withSteps(t, func(s *stepTest) {
				ctx, stop := context.WithCancel(s.Context())
				var worker sync.WaitGroup
				defer worker.Wait()
				defer stop()
				worker.Go(func() {
					loop(ctx, s.c, time.Minute, client.JSONHandler(func(ctx context.Context, _ string, job client.Leased) (any, error) {
						plan, _ := s.step(ctx, job, "plan", 0)
						if err := job.Sleep(ctx, "plan", time.Second); err != nil { // waits have their own names
							return nil, err
						}
						draft, err := s.failingStep(ctx, job, "draft", 1)
						return plan + draft, err
					}))
				})
				s.want(s.result(s.submit()), `"plandraft"`, "plan draft draft")
			})
		})
	}
}

func TestStep_valuePassesThroughItsEncoding(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		type point struct{ X, hidden int }
		large := bytes.Repeat([]byte{0xFF}, 1<<20)
		got := s.run(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			p, _ := job.Step(ctx, "point", func(context.Context) (point, error) { return point{s.record("point"), 2}, nil })
			blob, _ := job.Step(ctx, "blob", func(context.Context) ([]byte, error) { return large[:s.record("blob")*len(large)], nil })
			empty, err := job.Step(ctx, "empty", func(context.Context) ([]byte, error) { return nil, nil })
			if p != (point{X: 1}) || !bytes.Equal(blob, large) || len(empty) > 0 || err != nil {
				s.Errorf("attempt %d got %v, %d and %d bytes, and %v", job.Attempt, p, len(blob), len(empty), err)
			}
			return job.Attempt, job.Sleep(ctx, "pause", time.Second)
		})
		s.want(got, "2", "point blob")
	})
}

func TestStep_misuseFailsTheJobWithoutARetry(t *testing.T) {
	t.Parallel()
	one := func(context.Context) (int, error) { return 1, nil }
	for name, tc := range map[string]struct {
		misuse func(context.Context, client.Leased) error
		want   string
	}{
		"a value without JSON": {func(ctx context.Context, job client.Leased) error {
			return errorOf(job.Step(ctx, "a", func(context.Context) (chan int, error) { return nil, nil }))
		}, "step a: its value cannot be saved: json: "},
		"a changed type": {func(ctx context.Context, job client.Leased) error {
			if job.Attempt == 1 {
				return cmp.Or(errorOf(job.Step(ctx, "a", one)), job.Sleep(ctx, "deploy", time.Second))
			}
			return errorOf(job.Step(ctx, "a", func(context.Context) (string, error) { return "", nil }))
		}, "step a: its value cannot be decoded: json: "},
		"a repeated name": {func(ctx context.Context, job client.Leased) error {
			return cmp.Or(errorOf(job.Step(ctx, "a", one)), errorOf(job.Step(ctx, "a", one)))
		}, "step a: the name is used twice; in a loop, add the item's own ID"},
		"a long name": {func(ctx context.Context, job client.Leased) error {
			return errorOf(job.Step(ctx, strings.Repeat("a", 300), func(context.Context) (int, error) { panic("paid") }))
		}, "at most 255"},
		"a wait in a step": {func(ctx context.Context, job client.Leased) error {
			return errorOf(job.Step(ctx, "a", func(ctx context.Context) (int, error) {
				done := make(chan error)
				go func() { done <- job.Sleep(ctx, "b", time.Second) }()
				return 0, <-done
			}))
		}, "wait b: cannot wait inside a step"},
		"a wait in a step with the handler's context": {func(ctx context.Context, job client.Leased) error {
			return errorOf(job.Step(ctx, "a", func(context.Context) (int, error) { return 0, job.Sleep(ctx, "b", time.Second) }))
		}, "wait b: cannot wait inside a step"},
		"a long wait": {func(ctx context.Context, job client.Leased) error {
			return job.Sleep(ctx, "a", jobs.MaxDelay+time.Hour)
		}, "wait a: a wait lasts at most 366 days"},
		"inputs in a changing order": {func(ctx context.Context, job client.Leased) error {
			customers := []string{"ann", "bob"}
			if job.Attempt > 1 {
				slices.Reverse(customers)
			}
			return errorOf(job.Run[string](ctx, "invoices", "k", customers, client.ChildOptions{}))
		}, "run invoices: the kind or inputs differ from an earlier attempt's; make them in a step"},
		"too many children": {func(ctx context.Context, job client.Leased) error {
			return errorOf(job.Run[int](ctx, "a", "k", make([]int, jobs.MaxChildren+1), client.ChildOptions{}))
		}, "run a: one call has at most 10,000 child jobs"},
	} {
		t.Run(name, func(t *testing.T) {
			withSteps(t, func(s *stepTest) {
				got := s.run(func(ctx context.Context, input string, job client.Leased) (any, error) {
					if input == "" && tc.misuse(ctx, job) != nil {
						_, _ = s.step(context.WithoutCancel(ctx), job, "later", 0)
					}
					return input, nil
				})
				if !strings.HasPrefix(got, "failed after 1: ") || !strings.Contains(got, tc.want) || len(s.calls) > 0 {
					s.Errorf("got %s with the calls %q, want one failure with %q", got, s.calls, tc.want)
				}
			})
		})
	}
}

// post saves a step as another attempt would. link has the form that links returns.
func (s *stepTest) post(id jobs.ID, link string) {
	parts := strings.SplitN(link, ", ", 3)
	name, value := parts[0], parts[2]
	query := url.Values{"name": {name}, "type": {parts[1]}}
	if steps := s.steps(id); len(steps) > 0 {
		query.Set("after", steps[len(steps)-1].ID)
	}
	resp := jobstest.Must(s.c.HTTP.Post(s.c.URLs[0]+"/v1/jobs/"+id.String()+"/steps?"+query.Encode(), "application/octet-stream", strings.NewReader(value)))
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		s.Errorf("save %s: got %s", name, resp.Status)
	}
}

func TestStep_takesTheValueOfAnAttemptThatCameFirst(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		got := s.run(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			mine := func(other string) func(context.Context) (string, error) {
				return func(context.Context) (string, error) {
					s.post(job.ID, "step "+other+`, json, "zombie"`)
					return "mine", nil
				}
			}
			a, _ := job.Step(ctx, "a", mine("a"))
			b, _ := job.Step(ctx, "b", mine("c"))
			c, err := s.step(ctx, job, "c", 0)
			return []string{a, b, c}, err
		})
		s.want(got, `["zombie","mine","zombie"]`, "")
	})
}

func TestStep_valueCountsAfterTheAttemptHasTimedOut(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		s.serve(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			n, _ := job.Step(ctx, "paid", func(ctx context.Context) (int, error) {
				<-ctx.Done()
				return s.record("paid"), nil
			})
			_, err := s.step(ctx, job, fmt.Sprint("next", job.Attempt), 0)
			return n, err
		})
		s.want(s.result(submitToK(s.T, s.c, client.Task{Needs: client.Needs{Timeout: time.Second}})), "1", "paid next2")
	})
}

// The refund's function runs, but a snooze keeps its step from being saved.
func TestStep_failureIsFinalBeforeTheNextStepRuns(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		got := s.run(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			shipped, err := s.declinedStep(ctx, job, "ship", 1)
			if err == nil {
				return shipped, nil
			}
			if job.Attempt == 2 { // voids the failures that are not final
				return nil, client.Snooze(time.Second)
			}
			return job.Step(ctx, "refund", func(context.Context) (string, error) {
				if s.record("refund") == 1 {
					return "", client.Snooze(time.Second)
				}
				return "refunded", nil
			})
		})
		s.want(got, `"refunded"`, "ship refund refund")
	})
}

func TestStep_draftThatTimedOutIsNeverPublished(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		research time.Duration
		calls    string
	}{
		"while it runs":    {0, "research long short"},
		"before it begins": {2 * time.Second, "research short"},
	} {
		t.Run(name, func(t *testing.T) {
			withSteps(t, func(s *stepTest) {
				got := s.run(func(ctx context.Context, _ string, job client.Leased) (any, error) {
					hurried, cancel := context.WithTimeout(ctx, time.Second)
					defer cancel()
					_, _ = s.step(ctx, job, "research", tc.research)
					var duration time.Duration
					if job.Attempt == 1 {
						duration = time.Minute
					}
					draft, err := s.step(hurried, job, "long", duration)
					if err != nil {
						draft, _ = s.step(ctx, job, "short", 0)
					}
					return draft, job.Sleep(ctx, "approval", time.Second)
				})
				s.want(got, `"short"`, tc.calls)
			})
		})
	}
}

func TestStep_failingAttemptLetsRunningStepsFinish(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		got := s.run(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			if job.Attempt > 1 {
				return s.step(ctx, job, "slow", 0)
			}
			go func() {
				_, _ = s.step(ctx, job, "slow", time.Minute)
				_, _ = s.step(ctx, job, "late", 0)
			}()
			time.Sleep(time.Second)
			return nil, errFlaky
		})
		s.want(got, `"slow"`, "slow")
	})
}

func TestStep_stoppingWorkerBeginsNoneAndReleasesTheJob(t *testing.T) {
	t.Parallel()
	for _, isCut := range []bool{false, true} {
		t.Run(fmt.Sprint("the stop cuts the step: ", isCut), func(t *testing.T) {
			withSteps(t, func(s *stepTest) {
				handle := func(ctx context.Context, _ string, job client.Leased) (any, error) {
					_, err := job.Step(ctx, "a", func(context.Context) (any, error) {
						s.record("a")
						time.Sleep(10 * time.Second)
						if isCut && job.Attempt == 1 {
							return nil, errFlaky
						}
						return nil, nil
					})
					if err != nil {
						return s.step(ctx, job, "refund", 0)
					}
					return s.step(ctx, job, "b", 0)
				}
				stop := s.serve(handle)
				id := submitToK(s.T, s.c, client.Task{Retries: -1})
				time.Sleep(time.Second)
				stop()

				v := jobstest.Must(s.c.Job(s.Context(), id, 0))
				s.want(fmt.Sprint(v.State(), len(v.Task.Stopped)), "queued1", "a")
				s.serve(handle)
				s.want(s.result(id), `"b"`, map[bool]string{false: "a b", true: "a a b"}[isCut])
			})
		})
	}
}

// The step stops its own worker, and another branch meets that stop before the step fails.
func TestStep_stopsExcuseOnlyAFewOfItsFailures(t *testing.T) {
	t.Parallel()
	for name, loop := range workerLoops {
		t.Run(name, func(t *testing.T) {
			withSteps(t, func(s *stepTest) {
				id := submitToK(s.T, s.c, client.Task{Retries: -1})
				for range jobs.MaxExcuses + 1 {
					ctx, stop := context.WithTimeout(s.Context(), time.Minute)
					loop(ctx, s.c, time.Minute, client.JSONHandler(func(ctx context.Context, _ string, job client.Leased) (any, error) {
						time.AfterFunc(time.Second, func() { _, _ = s.step(ctx, job, "other", 0) })
						return job.Step(ctx, "infer", func(context.Context) (any, error) {
							s.record("infer")
							stop()
							time.Sleep(2 * time.Second)
							return nil, errFlaky
						})
					}))
					stop()
				}

				if got := s.result(id); !strings.HasPrefix(got, "failed") || !strings.Contains(got, "flaky") || len(s.calls) != jobs.MaxExcuses+1 {
					s.Errorf("got %s with the calls %q, want a failure at the last stop", got, s.calls)
				}
			})
		})
	}
}

func TestStep_thatStopsKeepCuttingUsesNoRetry(t *testing.T) {
	t.Parallel()
	for name, loop := range workerLoops {
		t.Run(name, func(t *testing.T) {
			withSteps(t, func(s *stepTest) {
				id := submitToK(s.T, s.c, client.Task{Retries: -1})
				for range jobs.MaxExcuses + 2 {
					ctx, stop := context.WithTimeout(s.Context(), time.Minute)
					loop(ctx, s.c, time.Minute, client.JSONHandler(func(ctx context.Context, _ string, job client.Leased) (any, error) {
						return s.step(ctx, job, "train", time.Hour)
					}))
					stop()
				}

				if v := jobstest.Must(s.c.Job(s.Context(), id, 0)); v.State() != jobs.StateQueued || len(s.calls) != jobs.MaxExcuses+2 {
					s.Errorf("the job is %s after the calls %q: %s", v.State(), s.calls, v.Err)
				}
			})
		})
	}
}

// roundTripFunc is an http.RoundTripper.
type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// intercept passes the requests whose path has a suffix to change first, which may fail them.
func (s *stepTest) intercept(suffix string, change func(*http.Request) error) {
	next := s.c.HTTP.Transport
	s.c.HTTP.Transport = roundTripFunc(func(r *http.Request) (*http.Response, error) {
		if strings.HasSuffix(r.URL.Path, suffix) {
			r = r.Clone(r.Context())
			if err := change(r); err != nil {
				return nil, err
			}
		}
		return next.RoundTrip(r)
	})
}

func TestStep_outlastsAnOutage(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		end := time.Now().Add(time.Minute)
		s.intercept("/steps", func(r *http.Request) error {
			if r.Method == http.MethodPost && time.Now().Before(end) {
				return io.ErrUnexpectedEOF
			}
			return nil
		})
		got := s.run(func(ctx context.Context, _ string, job client.Leased) (any, error) { return s.step(ctx, job, "a", 0) })
		s.want(got, `"a"`, "a")
		if n := strings.Count(s.log.String(), "will retry"); n != 1 {
			s.Errorf("got the log %s, want one warning", &s.log)
		}
	})
}

func TestSteps_outlastTheRefusalsOfAProxy(t *testing.T) {
	t.Parallel()
	for _, status := range []int{http.StatusNotFound, http.StatusForbidden} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			withSteps(t, func(s *stepTest) {
				var firstAt sync.Map // the time of the first request, by method and path
				next := s.c.HTTP.Transport
				isOfSteps := regexp.MustCompile(`/(steps|answer|waits|batch|watch)|/output$`).MatchString
				worker := &client.Client{URLs: s.c.URLs, HTTP: &http.Client{Transport: roundTripFunc(func(r *http.Request) (*http.Response, error) {
					first, _ := firstAt.LoadOrStore(r.Method+r.URL.Path, time.Now())
					if isOfSteps(r.URL.Path) && time.Since(first.(time.Time)) < 3*time.Second {
						return &http.Response{StatusCode: status, Body: http.NoBody, Request: r}, nil
					}
					return next.RoundTrip(r)
				})}}
				s.Cleanup(worker.Close)

				startServe(s.T, worker, client.ServeOptions{Log: slog.New(slog.DiscardHandler)}, client.JSONHandler(func(ctx context.Context, input string, job client.Leased) (any, error) {
					if input != "" {
						return input, nil
					}
					plan, _ := s.step(ctx, job, "plan", 0)
					parts, _ := job.Run[string](ctx, "parts", "k", []string{plan, "b"}, client.ChildOptions{})
					return parts, job.Sleep(ctx, "pause", 10*time.Second)
				}))
				s.want(s.result(submitToK(s.T, s.c, client.Task{Retries: -1})), `["plan","b"]`, "plan")
			})
		})
	}
}

func TestStep_ofAJobThatTheTokenCannotSeeFailsIt(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		s.intercept("/steps", func(r *http.Request) error {
			r.URL.Path = "/v1/jobs/01900000-0000-7000-8000-000000000001/steps"
			return nil
		})
		got := s.run(func(ctx context.Context, _ string, job client.Leased) (any, error) { return s.step(ctx, job, "a", 0) })
		if !strings.HasPrefix(got, "failed after 1: ") || !strings.HasSuffix(got, "do not work under --serves") || len(s.calls) > 0 {
			s.Errorf("got %s with the calls %q, want one failure that names --serves", got, s.calls)
		}
	})
}

func TestStep_ofATakenJobIsRefused(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		s.submit()
		taken := jobstest.Must(s.c.Take(s.Context(), "k", client.WorkOptions{}))
		defer taken.Close()
		_, err := s.step(s.Context(), taken.Leased, "a", 0)
		s.want(fmt.Sprint(err), "a job from Take has no steps; use Serve or Work", "")
	})
}

// BenchmarkStep_replay measures an attempt that replays 1,000 small steps, with its lease and its snooze.
func BenchmarkStep_replay(b *testing.B) {
	c := &client.Client{URLs: []string{"http://" + nodetest.Start(b, node.Parts{}).Addr()}}
	defer c.Close()
	jobstest.Must(c.Submit(b.Context(), client.Task{Kind: "k"}))

	handle := func(ctx context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
		for i := range 1000 {
			jobstest.Must(job.Step(ctx, fmt.Sprint("page ", i), func(context.Context) (int, error) { return i, nil }))
		}
		return nil, client.Snooze(0)
	}
	attempt := func() { jobstest.Must(c.Work(b.Context(), "k", client.WorkOptions{Wait: time.Minute}, handle)) }

	attempt()
	start := cpuTime()
	for b.Loop() {
		attempt()
	}
	b.ReportMetric((cpuTime()-start).Seconds()*1000/float64(b.N), "cpu-ms/op")
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // the arguments are valid
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
