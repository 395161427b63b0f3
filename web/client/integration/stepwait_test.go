package integration

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node"
	"workmanager/web/client"
)

// wake ends the suspension of an attempt early, by adding a wait that is already over.
func (s *stepTest) wake(id jobs.ID, attempt int) {
	url := fmt.Sprintf("%s/v1/jobs/%s/waits/%d", s.c.URLs[0], id, attempt)
	req := jobstest.Must(http.NewRequest(http.MethodPut, url, strings.NewReader(`{"children":{"none":0}}`)))
	req.Header.Set("Content-Type", "application/json")
	jobstest.Check(s, jobstest.Must(s.c.HTTP.Do(req)).Body.Close())
}

func TestWaitFor_returnsTheAnswerOrTimesOut(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		ctx := s.Context()
		early, answered, silent := s.submit(), s.submit(), s.submit()
		jobstest.Check(s, s.c.Answer(ctx, early, "approval", "early"))
		s.serve(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			answer, isAnswered, err := job.WaitFor[string](ctx, "approval", time.Minute)
			return []any{answer, isAnswered, job.Attempt}, cmp.Or(err, job.Sleep(ctx, "pause", time.Minute))
		})

		if w := s.awaitSuspension(answered); !slices.Equal(w.Answers, []string{"approval"}) {
			s.Errorf("the job waits for %+v", w)
		}
		if err := s.c.Answer(ctx, answered, "approval", nil); jobs.CodeOf(err) != jobs.CodeInvalid {
			s.Errorf("a null answer: got %v, want a refusal", err)
		}
		jobstest.Check(s, s.c.Answer(ctx, answered, "approval", "yes"), s.c.Answer(ctx, answered, "approval", "yes"))

		time.Sleep(30 * time.Second)
		s.wake(silent, 1) // a further attempt keeps the deadline
		time.Sleep(40 * time.Second)
		if err := s.c.Answer(ctx, silent, "approval", "late"); jobs.CodeOf(err) != jobs.CodeConflict {
			s.Errorf("a late answer: got %v, want a conflict", err)
		}
		s.want(s.result(early)+s.result(answered)+s.result(silent), `["early",true,2]["yes",true,3]["",false,4]`, "")
	})
}

func TestWaitFor_suspensionIgnoresWhatTheHandlerDoesNext(t *testing.T) {
	t.Parallel()
	for name, next := range map[string]func() error{
		"an output": func() error { return nil },
		"a failure": func() error { return client.Permanent(errFlaky) },
		"a panic":   func() error { panic("oops") },
	} {
		t.Run(name, func(t *testing.T) {
			withSteps(t, func(s *stepTest) {
				s.serve(func(ctx context.Context, _ string, job client.Leased) (any, error) {
					defer s.record("clean-up")
					if job.Sleep(ctx, "approval", 72*time.Hour) == nil {
						return "approved", nil
					}
					<-ctx.Done()
					_, _ = s.step(context.WithoutCancel(ctx), job, "refund", 0)
					return "refused", next()
				})
				id := s.submit()
				s.awaitSuspension(id)
				if due := jobstest.Must(s.c.Job(s.Context(), id, 0)).Task.Due; time.Until(due).Round(time.Hour) != 72*time.Hour {
					s.Errorf("the job is due in %v, want 72 hours", time.Until(due))
				}
				jobstest.Check(s, s.c.Answer(s.Context(), id, "approval", true))
				s.want(s.result(id), `"approved"`, "clean-up clean-up")
			})
		})
	}
}

func TestWaitFor_letsStepsBesideItFinishAndStoresAllWaits(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		s.serve(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			var branches sync.WaitGroup
			for _, name := range []string{"ann", "bob"} {
				branches.Go(func() { _ = job.Sleep(ctx, name, time.Hour) })
			}
			abandoned, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			branches.Go(func() {
				_ = job.Sleep(abandoned, fmt.Sprint("abandoned", job.Attempt), time.Duration(2-job.Attempt)*time.Hour)
			})

			_, _ = s.step(ctx, job, "a", 10*time.Second)
			time.Sleep(40 * time.Millisecond)
			defer branches.Wait()
			return s.step(ctx, job, "b", 10*time.Second)
		})
		id := s.submit()
		time.Sleep(time.Minute)
		s.want(fmt.Sprint(s.awaitSuspension(id).Answers), "[ann bob]", "a b")

		jobstest.Check(s, s.c.Answer(s.Context(), id, "ann", true), s.c.Answer(s.Context(), id, "bob", true))
		s.want(s.result(id), `"b"`, "a b")
	})
}

func TestWaitFor_anyOfManyAnswersWakesTheJob(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		s.serve(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			var branches sync.WaitGroup
			defer branches.Wait()
			for i := range 101 {
				branches.Go(func() {
					if name := fmt.Sprintf("%03d", i); job.Sleep(ctx, name, time.Hour) == nil {
						s.record(name)
					}
				})
			}
			return nil, nil
		})
		id := s.submit()
		s.awaitSuspension(id)
		jobstest.Check(s, s.c.Answer(s.Context(), id, "100", true))
		time.Sleep(time.Second)
		s.want("", "", "100")
	})
}

func TestSleep_marksAWaitThatNeedsNoAnswer(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		s.serve(func(ctx context.Context, calls string, job client.Leased) (any, error) {
			var branches sync.WaitGroup
			defer branches.Wait()
			for call := range strings.FieldsSeq(calls) {
				branches.Go(func() {
					switch call {
					case "sleep":
						_ = job.Sleep(ctx, call, time.Hour)
					case "wait":
						_, _, _ = job.WaitFor[bool](ctx, call, time.Hour)
					case "run":
						_, _ = job.Run[bool](ctx, call, "unserved", []int{1}, client.ChildOptions{})
					}
				})
			}
			return nil, nil
		})

		for calls, want := range map[string]string{
			"sleep":      "[sleep] true",
			"sleep run":  "[sleep] true",
			"sleep wait": "[wait sleep] false",
			"run":        "[] false",
		} {
			w := s.awaitSuspension(submitToK(s.T, s.c, client.Task{Input: client.JSON(calls)}))
			s.want(fmt.Sprint(w.Answers, w.Sleep), want, "")
		}
	})
}

func TestRun_waitNamesTheFirstThousandRuns(t *testing.T) {
	tier.Slow(t)
	withSteps(t, func(s *stepTest) {
		s.serve(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			var branches sync.WaitGroup
			defer branches.Wait()
			for i := range 1001 {
				branches.Go(func() { _, _ = job.Run[bool](ctx, fmt.Sprint(i), "unserved", []int{i}, client.ChildOptions{}) })
			}
			return nil, nil
		})
		s.want(fmt.Sprint(s.awaitSuspension(s.submit()).Children), "1000", "")
	})
}

func TestRun_treeEndsInOneSlotAtALimitOfOpenJobs(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		s.serve(func(ctx context.Context, path string, job client.Leased) (any, error) {
			if len(path) == 2 {
				return path + job.Label + job.Headers["trace"], nil
			}
			parts, err := job.Run[string](ctx, "parts", "k", []string{path + "a", path + "b", path + "c"}, client.ChildOptions{})
			return strings.Join(parts, " "), err
		})
		id := submitToK(s.T, s.c, client.Task{Label: "-", Headers: map[string]string{"trace": "1"}})
		s.want(s.result(id), `"aa-1 ab-1 ac-1 ba-1 bb-1 bc-1 ca-1 cb-1 cc-1"`, "")
	}, func(cfg *node.Config) { cfg.Limits.OpenJobs = 2 })
}

func TestRun_takesNoneManyOrLargeInputs(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		echo := func(_ context.Context, input io.Reader, _ client.Leased) (io.Reader, error) { return input, nil }
		handlers := map[string]client.Handler{"echo": echo}
		client.Kind[any, any]("k").Register(handlers, func(ctx context.Context, _ any, job client.Leased) (any, error) {
			many := make([]int, 201)
			for i := range many {
				many[i] = i
			}
			none, _ := job.Run[int](ctx, "none", "echo", []int(nil), client.ChildOptions{})
			numbers, _ := job.Run[int](ctx, "many", "echo", many, client.ChildOptions{})
			data, err := job.Run[client.Data](ctx, "large", "echo", []client.Data{client.Bytes(make([]byte, 5<<20)), nil}, client.ChildOptions{})

			var sizes []int64
			for _, open := range data {
				_, size, _ := open()
				sizes = append(sizes, size)
			}
			return []any{none, slices.Equal(numbers, many), sizes}, err
		})

		ctx, stop := context.WithCancel(s.Context())
		var worker sync.WaitGroup
		defer worker.Wait()
		defer stop()
		worker.Go(func() { jobstest.Check(s, s.c.ServeKinds(ctx, handlers, client.ServeOptions{})) })
		s.want(s.result(s.submit()), "[[],true,[5242880,0]]", "")
	})
}

// runFlakyChildren runs two children. The first fails until it is retried by hand.
func (s *stepTest) runFlakyChildren(ctx context.Context, input string, job client.Leased) ([]string, error) {
	if input == "" {
		return job.Run[string](ctx, "parts", "k", []string{"bad", "good"}, client.ChildOptions{Retries: -1})
	}
	if s.record(input) == 1 && input == "bad" {
		return nil, errFlaky
	}
	return nil, nil
}

func TestRun_failedChildFailsTheParentUntilItsRetry(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		s.serve(func(ctx context.Context, input string, job client.Leased) (any, error) {
			parts, err := s.runFlakyChildren(ctx, input, job)
			return input + strings.Join(parts, " "), err
		})
		id := s.submit()
		got := s.result(id)
		child := jobstest.Must(s.c.Children(s.Context(), id)).Jobs[0]
		s.want(got, "failed after 1: run parts: job "+child.ID+" failed: flaky", "bad good")

		jobstest.Must(s.c.Retry(s.Context(), id, jobs.AckDefault))
		s.want(s.result(id), `"bad good"`, "bad good bad")
	})
}

// Any client may run the next attempt, so all store the same.
func TestSteps_storedForm(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		s.serve(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			_, _ = s.failingStep(ctx, job, "tried", 1)
			if _, err := s.declinedStep(ctx, job, "a", 1); err != nil {
				return nil, client.Snooze(0)
			}
			_, _ = s.declinedStep(ctx, job, "final", 1)
			_, _ = job.Step(ctx, "b", func(context.Context) ([]byte, error) { return []byte("raw"), nil })
			texts, _ := job.Run[string](ctx, "c", "text", []int{1}, client.ChildOptions{})
			return texts, job.Sleep(ctx, "d", time.Until(time.Unix(946_700_000, 500e6)))
		})
		id := s.submit()

		child := jobstest.Must(s.c.Take(s.Context(), "text", client.WorkOptions{Wait: jobs.MaxWait}))
		defer child.Close()
		child.Lease.SetMediaType("text/plain; charset=utf-8")
		jobstest.Check(s, child.Lease.Complete(s.Context(), client.Bytes([]byte("plain")), nil))
		time.Sleep(time.Second)

		got := s.links(id)
		want := []string{
			`try tried: flaky, failed, ["step tried",1]`,
			`step tried, json, "tried"`,
			`step a, failed, {"error":"flaky"}`,
			`retry, retry, ["step a"]`,
			`step a, json, "a"`,
			`step final, failed, {"error":"flaky"}`,
			`step final, started, null`,
			`step b, bytes, raw`,
			`run c, started, "365c099b1dd9b3e5a1ae68559ed3dfc2ebe3add3cc78477e044a1abeaad3f956"`,
			`run c, children, [{"id":"` + child.ID.String() + `","state":"completed","output_type":"text/plain; charset=utf-8","data":"cGxhaW4="}]`,
			`wait d, started, 946700000.5`,
		}
		if !slices.Equal(got, want) || child.Name != "c/0" {
			s.Errorf("got the child %s and the steps\n%s", child.Name, strings.Join(got, "\n"))
		}
		jobstest.Check(s, s.c.Answer(s.Context(), id, "d", true))
		s.want(s.result(id), `["plain"]`, "tried tried a a final")
	})
}

func TestRun_errorOfACancelledChildSaysHowToRecover(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		s.serve(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			return job.Run[string](ctx, "parts", "unserved", []string{"a"}, client.ChildOptions{})
		})
		id := s.submit()
		s.awaitSuspension(id)

		child := jobstest.Must(s.c.Children(s.Context(), id)).Jobs[0]
		jobstest.Must(s.c.Cancel(s.Context(), jobstest.Must(jobs.ParseID(child.ID)), false, jobs.AckDefault))
		if got := s.result(id); !strings.Contains(got, "rename the run") {
			s.Errorf("got %s, want the advice to rename the run", got)
		}
	})
}

func TestServe_logsWhenAllSlotsWaitForOtherJobs(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		s.serve(func(ctx context.Context, input string, _ client.Leased) (any, error) {
			if input == "stuck" {
				return s.c.Run(ctx, client.Task{Kind: "k"}, io.Discard)
			}
			other := jobstest.Must(s.c.Submit(ctx, client.Task{Kind: "unserved"}))
			defer time.Sleep(time.Minute)
			return nil, errorOf(s.c.Job(ctx, other.ID, 30*time.Second))
		})

		s.result(s.submit())
		s.want(s.log.String(), "", "")

		submitToK(s.T, s.c, client.Task{Input: client.JSON("stuck")})
		time.Sleep(70 * time.Second)
		if log := s.log.String(); strings.Count(log, "level=ERROR") != 1 || !strings.Contains(log, "job.Run") {
			s.Errorf("got the log %q, want one error that names job.Run", log)
		}
	})
}
