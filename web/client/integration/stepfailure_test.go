package integration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/client"
)

// always is a number of failures that no test exhausts.
const always = 1000

// failingStep runs a step whose first calls fail.
func (s *stepTest) failingStep(ctx context.Context, job client.Leased, name string, failures int) (string, error) {
	return job.Step(ctx, name, func(context.Context) (string, error) {
		if s.record(name) <= failures {
			return "", errFlaky
		}
		return name, nil
	})
}

// declinedStep runs a step whose first calls fail permanently.
func (s *stepTest) declinedStep(ctx context.Context, job client.Leased, name string, failures int) (string, error) {
	return job.Step(ctx, name, func(context.Context) (string, error) {
		if s.record(name) <= failures {
			return "", client.Permanent(errFlaky)
		}
		return name, nil
	})
}

// retry retries a failed job, and returns its result.
func (s *stepTest) retry(id jobs.ID) string {
	jobstest.Must(s.c.Retry(s.Context(), id, jobs.AckDefault))
	return s.result(id)
}

// redo retries a failed job with its steps that match a pattern, and returns its result.
func (s *stepTest) redo(id jobs.ID, pattern string) string {
	jobstest.Must(s.c.Redo(s.Context(), id, pattern, jobs.AckDefault))
	return s.result(id)
}

func redoHint(name string) string {
	return "; a later step may have compensated for it, so only job retry --redo '" + name + "' repeats it"
}

// runGroup calls f for each item as errgroup.WithContext does with a limit, and returns the first error.
func runGroup(ctx context.Context, limit int, items []string, f func(ctx context.Context, item string) error) (first error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var running sync.WaitGroup
	var fail sync.Once
	slots := make(chan struct{}, limit)
	for _, item := range items {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			if err := f(ctx, item); err != nil {
				fail.Do(func() {
					first = err
					cancel(err)
				})
			}
		})
		time.Sleep(time.Millisecond) // orders the starts
	}
	running.Wait()
	return first
}

func TestStep_orderShipsOrIsRefunded(t *testing.T) {
	t.Parallel()
	flaky := func() error { return errFlaky }
	panics := func() error { panic("oops") }
	for name, tc := range map[string]struct {
		fail     func() error
		failures int
		want     string
		calls    string
	}{
		"an error":           {flaky, 1, `"shipped"`, "ship ship"},
		"a panic":            {panics, 1, `"shipped"`, "ship ship"},
		"RetryAfter":         {func() error { return client.RetryAfter(errFlaky, time.Second) }, 1, `"shipped"`, "ship ship"},
		"snoozes":            {func() error { return client.Snooze(time.Second) }, 5, `"shipped"`, "ship ship ship ship ship ship"},
		"local faults":       {func() error { return client.ErrFileUnavailable }, 5, `"shipped"`, "ship ship ship ship ship ship"},
		"a lasting error":    {flaky, always, `"refund after flaky"`, "ship ship ship ship refund"},
		"a lasting panic":    {panics, always, `"refund after panic: oops"`, "ship ship ship ship refund"},
		"a permanent error":  {func() error { return client.Permanent(errFlaky) }, 1, `"refund after flaky"`, "ship refund"},
		"the step's timeout": {func() error { return context.DeadlineExceeded }, 1, `"shipped"`, "ship ship"},
	} {
		t.Run(name, func(t *testing.T) {
			withSteps(t, func(s *stepTest) {
				got := s.run(func(ctx context.Context, _ string, job client.Leased) (any, error) {
					shipped, shipErr := job.Step(ctx, "ship", func(context.Context) (string, error) {
						if s.record("ship") <= tc.failures {
							return "", tc.fail()
						}
						return "shipped", nil
					})
					if shipErr == nil {
						return shipped, nil
					}

					refund, _ := s.step(context.WithoutCancel(ctx), job, "refund", 0)
					if failure, ok := errors.AsType[*client.StepError](shipErr); ok {
						refund += " after " + failure.Reason
					}
					return refund, job.Sleep(ctx, "replay", time.Second)
				})
				s.want(got, tc.want, tc.calls)
			})
		})
	}
}

func TestStep_brokenWorkerBesideAGoodOneCausesNoRefund(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		for worker, failure := range map[string]error{"good": nil, "broken": errFlaky} {
			options := client.ServeOptions{Worker: worker, Log: slog.New(slog.DiscardHandler)}
			startServe(s.T, s.c, options, client.JSONHandler(func(ctx context.Context, _ string, job client.Leased) (any, error) {
				shipped, err := job.Step(ctx, "ship", func(context.Context) (bool, error) {
					time.Sleep(time.Second)
					return true, failure
				})
				if err != nil {
					return s.step(ctx, job, "refund", 0)
				}
				return shipped, nil
			}))
		}

		var orders []jobs.ID
		for range 6 {
			orders = append(orders, s.submit())
		}
		for _, id := range orders {
			s.want(s.result(id), "true", "")
		}
	})
}

func TestStep_whoseChildDiesOfAStopBeforeItsWorkerIsReleased(t *testing.T) {
	terminated := exec.Command("sh", "-c", "kill $$").Run()
	withSteps(t, func(s *stepTest) {
		handle := func(ctx context.Context, _ string, job client.Leased) (any, error) {
			converted, err := job.Step(ctx, "convert", func(context.Context) (bool, error) {
				if s.record("convert") == 1 {
					return false, terminated
				}
				return true, nil
			})
			if err != nil {
				return s.step(ctx, job, "fallback", 0)
			}
			return converted, nil
		}
		id := submitToK(s.T, s.c, client.Task{Retries: -1})
		stop := s.serve(handle)
		time.Sleep(500 * time.Millisecond)
		stop()

		s.serve(handle)
		s.want(s.result(id), "true", "convert convert")
	})
}

func TestStep_hasTheRetriesAndTheBackoffOfItsJob(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		var pauses []time.Duration
		last := time.Now()
		s.serve(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			_, _ = s.failingStep(ctx, job, "a", 3)
			_, _ = job.Step(ctx, "b", func(context.Context) (any, error) {
				if s.record("b") == 1 {
					return nil, client.RetryAfter(errFlaky, 7*time.Second)
				}
				pauses = append(pauses, time.Since(last).Round(time.Second))
				return nil, errFlaky
			})
			last = time.Now()
			return s.failingStep(ctx, job, "c", 3)
		})

		got := s.result(submitToK(s.T, s.c, client.Task{Retries: 3, MaxBackoff: 10 * time.Second}))
		s.want(fmt.Sprint(got, pauses), `"c"[7s 4s 10s]`, "a a a a b b b b c c c c")
		if log := s.log.String(); strings.Count(log, "job failed and will be retried") != 3 || strings.Count(log, "step failed") != 6 {
			s.Errorf("got the log %s, want a warning for each try", log)
		}
	})
}

func TestStep_withARandomNameFailsItsJob(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		got := s.run(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			return s.failingStep(ctx, job, fmt.Sprint(job.Attempt), always)
		})
		s.want(got, `failed after 4: step "4": flaky`, "1 2 3 4")
	})
}

func TestStep_failureInAGroupLetsTheOthersFinish(t *testing.T) {
	t.Parallel()
	for _, limit := range []int{2, 4} {
		t.Run(fmt.Sprint("limit ", limit), func(t *testing.T) {
			withSteps(t, func(s *stepTest) {
				got := s.run(func(ctx context.Context, _ string, job client.Leased) (any, error) {
					defer s.step(context.WithoutCancel(ctx), job, "clean", 0)
					return "done", runGroup(ctx, limit, []string{"slow", "flaky", "next", "last"}, func(ctx context.Context, item string) error {
						if item == "flaky" {
							return errorOf(s.failingStep(ctx, job, item, 1))
						}
						return errorOf(s.step(ctx, job, item, time.Second))
					})
				})
				s.want(got, `"done"`, "slow flaky flaky next last clean")
			})
		})
	}
}

func TestStep_lastFailureInAGroupIsFinalOnlyAfterAnotherCall(t *testing.T) {
	t.Parallel()
	handler := func(s *stepTest, then func(context.Context, client.Leased)) stepHandler {
		return func(ctx context.Context, _ string, job client.Leased) (any, error) {
			err := runGroup(ctx, 2, []string{"ship", "charge", "mail"}, func(ctx context.Context, item string) error {
				if item == "charge" {
					return errorOf(s.declinedStep(ctx, job, item, 1))
				}
				return errorOf(s.step(ctx, job, item, time.Second))
			})
			then(ctx, job)
			return "done", err
		}
	}

	t.Run("no call", func(t *testing.T) {
		withSteps(t, func(s *stepTest) {
			s.serve(handler(s, func(context.Context, client.Leased) {}))
			id := s.submit()
			s.want(s.result(id), `failed after 1: step "charge": flaky`, "ship charge")
			s.want(strings.Join(s.links(id), "\n"), `step charge, failed, {"error":"flaky"}`+"\n"+`retry, retry, ["step charge"]`, "ship charge")
			s.want(s.retry(id), `"done"`, "ship charge ship charge mail")
		})
	})

	t.Run("a refund", func(t *testing.T) {
		withSteps(t, func(s *stepTest) {
			s.serve(handler(s, func(ctx context.Context, job client.Leased) { _, _ = s.step(ctx, job, "refund", 0) }))
			id := s.submit()
			s.want(s.result(id), `failed after 1: step "charge": flaky`+redoHint("charge"), "ship charge refund")
			s.want(s.retry(id), `failed after 2: step "ship": context canceled`+redoHint("ship"), "ship charge refund")
			s.want(s.redo(id, "*"), `"done"`, "ship charge refund ship charge mail")
		})
	})
}

// ship runs a step that fails at first, and refunds the order after a failure.
func (s *stepTest) ship(ctx context.Context, job client.Leased, name string, failures int) (string, error) {
	shipped, err := s.failingStep(ctx, job, name, failures)
	if err != nil {
		err = errors.Join(err, errorOf(s.step(ctx, job, "refund", 0)))
	}
	return shipped, err
}

func TestStep_finalFailureIsRepeatedOnlyByRedo(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		s.serve(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			if job.Attempt > 2 { // these make no call after the failure
				return s.failingStep(ctx, job, "ship", 5)
			}
			return s.ship(ctx, job, "ship", 5)
		})
		id := submitToK(s.T, s.c, client.Task{Retries: 1})
		const failure = `step "ship": flaky`

		s.want(s.result(id), "failed after 2: "+failure+redoHint("ship"), "ship ship refund")
		s.want(s.retry(id), "failed after 3: "+failure+redoHint("ship"), "ship ship refund")
		s.want(s.retry(id), "failed after 4: "+failure+redoHint("ship"), "ship ship refund")
		s.want(s.redo(id, "ship"), "failed after 6: "+failure, "ship ship refund ship ship")
		s.want(s.retry(id), `"ship"`, "ship ship refund ship ship ship ship")
	})
}

func TestStep_hasItsTriesAgainAfterARetryOfItsJob(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		s.serve(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			if job.Attempt == 3 { // uses the job's retry
				return nil, errFlaky
			}
			return s.failingStep(ctx, job, "a", 3)
		})
		id := submitToK(s.T, s.c, client.Task{Retries: 1})
		s.want(s.result(id), `failed after 2: step "a": flaky`, "a a")
		s.want(s.retry(id), `"a"`, "a a a a")
	})
}

func TestStep_handlersOutcomeDecidesWhetherAFailureIsVoided(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		outcome error
		want    string
		calls   string
	}{
		"a snooze":                               {client.Snooze(time.Second), `"a"`, "a a"},
		"a failure that the job has a retry for": {errFlaky, `failed after 2: step "a": flaky`, "a"},
	} {
		t.Run(name, func(t *testing.T) {
			withSteps(t, func(s *stepTest) {
				got := s.run(func(ctx context.Context, _ string, job client.Leased) (any, error) {
					value, err := s.declinedStep(ctx, job, "a", 1)
					if job.Attempt == 1 {
						return nil, tc.outcome
					}
					return value, err
				})
				s.want(got, tc.want, tc.calls)
			})
		})
	}
}

func TestStep_hintWorksInAShell(t *testing.T) {
	const name = `Ann's "order" $HOME \n`
	var hint string
	t.Cleanup(func() {
		_, quoted, _ := strings.Cut(strings.TrimSuffix(hint, " repeats it"), "--redo ")
		if got, err := exec.Command("sh", "-c", "printf %s "+quoted).Output(); string(got) != name || err != nil {
			t.Errorf("a shell reads the name in %s as %q, %v", hint, got, err)
		}
	})
	withSteps(t, func(s *stepTest) {
		hint = s.run(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			return s.ship(ctx, job, name, always)
		})
	})
}

func TestStep_hintOmitsAShipmentWhoseRefundHasFailed(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		s.serve(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			return nil, errors.Join(errorOf(s.declinedStep(ctx, job, "ship", 1)), errorOf(s.declinedStep(ctx, job, "refund", 1)))
		})
		id := s.submit()
		s.want(s.result(id), "failed after 1: step \"ship\": flaky\nstep \"refund\": flaky", "ship refund")
		s.want(s.retry(id), `failed after 2: step "ship": flaky`+redoHint("ship"), "ship refund refund")
	})
}

func TestStep_failureInsideAStep(t *testing.T) {
	t.Parallel()
	const failure = `failed after 4: step "order": step "ship": flaky`
	for name, tc := range map[string]struct {
		failures      int
		refundsInside bool
		usesOuterCtx  bool
		want, calls   string
		redo          string
	}{
		"passes":                             {1, true, false, `"ship"`, "ship ship", ""},
		"passes, with the handler's context": {1, true, true, `"ship"`, "ship ship", ""},
		"is refunded inside":                 {4, true, false, failure + redoHint("ship"), "ship ship ship ship refund", "ship"},
		"is refunded outside":                {4, false, false, failure + redoHint("order"), "ship ship ship ship refund", "order"},
	} {
		t.Run(name, func(t *testing.T) {
			withSteps(t, func(s *stepTest) {
				s.serve(func(outer context.Context, _ string, job client.Leased) (any, error) {
					shipped, err := job.Step(outer, "order", func(ctx context.Context) (string, error) {
						if tc.usesOuterCtx {
							ctx = outer
						}
						if !tc.refundsInside {
							return s.failingStep(ctx, job, "ship", tc.failures)
						}
						shipped, err := s.ship(ctx, job, "ship", tc.failures)
						if _, ok := errors.AsType[*client.StepError](err); err != nil && !ok {
							return "a fallback", nil
						}
						return shipped, err
					})
					if err != nil && !tc.refundsInside {
						_, _ = s.step(outer, job, "refund", 0)
					}
					return shipped, err
				})

				id := s.submit()
				s.want(s.result(id), tc.want, tc.calls)
				if tc.redo != "" {
					s.want(s.redo(id, tc.redo), `"ship"`, tc.calls+" ship")
				}
			})
		})
	}
}

// The group inside one step cancels "slow", and the other step then makes a call.
func TestStep_refundMakesFinalAFailureThatAnotherStepHasPassedOn(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		s.serve(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			shipping := make(chan error, 1)
			go func() {
				time.Sleep(time.Second) // until the other step has begun
				shipping <- errorOf(s.declinedStep(ctx, job, "ship", 1))
			}()

			_, err := job.Step(ctx, "mail", func(context.Context) (bool, error) { return true, <-shipping })
			if err != nil {
				_, _ = s.step(ctx, job, "refund", time.Minute)
			}
			return nil, err
		})
		id := s.submit()
		s.result(id)
		if got := s.redo(id, "mail"); !strings.HasSuffix(got, redoHint("ship")) {
			s.Errorf("got %s", got)
		}
		s.want("", "", "ship refund")
	})
}

func TestStep_failureBesideAStepThatSnoozesUsesATry(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		got := s.run(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			go job.Step(ctx, "poll", func(context.Context) (bool, error) { //nolint:errcheck // it ends the attempt
				time.Sleep(time.Second)
				if job.Attempt < 4 {
					return false, client.Snooze(time.Second)
				}
				return true, nil
			})
			return job.Step(ctx, "pay", func(context.Context) (bool, error) {
				s.record("pay")
				time.Sleep(2 * time.Second)
				return false, errFlaky
			})
		})
		s.want(got, `failed after 4: step "pay": flaky`, "pay pay pay pay")
	})
}

func TestStep_passingFailureInsideAStepMakesNothingFinal(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		got := s.run(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			return "done", runGroup(ctx, 2, []string{"other", "group"}, func(ctx context.Context, outer string) error {
				return errorOf(job.Step(ctx, outer, func(ctx context.Context) (any, error) {
					if outer == "other" {
						time.Sleep(time.Minute)
						return s.step(ctx, job, "late", 0)
					}
					return nil, runGroup(ctx, 2, []string{"slow", "flaky"}, func(ctx context.Context, item string) error {
						if item == "flaky" {
							return errorOf(s.failingStep(ctx, job, item, 1))
						}
						return errorOf(s.step(ctx, job, item, time.Second))
					})
				}))
			})
		})
		s.want(got, `"done"`, "slow flaky late slow flaky")
	})
}

func TestStep_thatATimeoutCutsOffIsRepeated(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		around, job time.Duration
	}{
		"a deadline around it, whose error the handler returns": {around: time.Second},
		"the job's, after which the handler refunds":            {around: time.Hour, job: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withSteps(t, func(s *stepTest) {
				s.serve(func(ctx context.Context, _ string, job client.Leased) (any, error) {
					hurried, cancel := context.WithTimeout(ctx, tc.around)
					defer cancel()
					shipped, err := s.step(hurried, job, "ship", time.Duration(2-job.Attempt)*time.Minute)
					if err != nil && tc.job > 0 {
						return s.step(context.WithoutCancel(ctx), job, "refund", 0)
					}
					return shipped, err
				})
				s.want(s.result(submitToK(s.T, s.c, client.Task{Needs: client.Needs{Timeout: tc.job}})), `"ship"`, "ship ship")
			})
		})
	}
}

func TestStep_panicIsReportedWithItsStack(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		s.serve(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			return job.Step(ctx, "a", func(context.Context) (any, error) { panic("oops") })
		})
		id := submitToK(s.T, s.c, client.Task{Retries: 1})
		s.want(s.result(id), `failed after 2: step "a": panic: oops`, "")

		var stderr strings.Builder
		jobstest.Check(s, s.c.Stderr(s.Context(), id, &stderr))
		if !strings.Contains(stderr.String(), "stepfailure_test.go") || strings.Count(s.log.String(), "stack=") != 2 {
			s.Errorf("got the stderr %q and the log %s, want the stack of each try", &stderr, &s.log)
		}
	})
}

func TestStep_tryIsSavedWhateverItsError(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		got := s.run(func(ctx context.Context, _ string, job client.Leased) (any, error) {
			return job.Step(ctx, "a", func(context.Context) (bool, error) {
				if s.record("a") == 1 {
					return false, errors.New("\xff\x00\n" + strings.Repeat("€", 300))
				}
				return true, nil
			})
		})
		s.want(got, "true", "a a")
	})
}

func TestStep_thatKeepsAnAttemptFromEndingIsLogged(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*stepTest, context.Context, client.Leased) error{
		"a wait": func(_ *stepTest, ctx context.Context, job client.Leased) error {
			return job.Sleep(ctx, "pause", 2*time.Minute)
		},
		"a failed step": func(s *stepTest, ctx context.Context, job client.Leased) error {
			return errorOf(s.failingStep(ctx, job, "a", always))
		},
		"a failed handler": func(*stepTest, context.Context, client.Leased) error { return client.Permanent(io.EOF) },
	} {
		t.Run(name, func(t *testing.T) {
			withSteps(t, func(s *stepTest) {
				s.serve(func(ctx context.Context, input string, job client.Leased) (any, error) {
					go s.step(ctx, job, "slow", jobstest.Must(time.ParseDuration(input)))
					time.Sleep(time.Second)
					return nil, end(s, ctx, job)
				})

				for duration, want := range map[string]int{"50s": 0, "70s": 1} {
					logged := len(s.log.String())
					s.result(submitToK(s.T, s.c, client.Task{Input: client.JSON(duration)}))
					if log := s.log.String()[logged:]; strings.Count(log, `running="[step slow]"`) != want {
						s.Errorf("beside a step of %s, got the log %q, want %d errors that name it", duration, log, want)
					}
				}
			})
		})
	}
}

func TestStep_continuesAChainThatHasNoTries(t *testing.T) {
	t.Parallel()
	// These are links that the client of 0.20.0 stores.
	const (
		failed   = `step ship, failed, {"error":"flaky"}`
		voided   = `retry, retry, ["step ship"]`
		final    = `step ship, started, null`
		refunded = `step refund, json, "refund"`
	)
	const hinted = `failed after 1: step "ship": flaky; a later step may have compensated for it, so only job retry --redo 'ship' repeats it`
	for name, tc := range map[string]struct {
		links       []string
		want, calls string
	}{
		"voided":             {[]string{failed, voided, failed, voided}, `"ship"`, "ship ship"},
		"cut off by a crash": {[]string{failed}, hinted, "refund"},
		"refunded":           {[]string{failed, final, refunded}, hinted, ""},
	} {
		t.Run(name, func(t *testing.T) {
			withSteps(t, func(s *stepTest) {
				id := s.submit()
				for _, link := range tc.links {
					s.post(id, link)
				}
				s.serve(func(ctx context.Context, _ string, job client.Leased) (any, error) {
					return s.ship(ctx, job, "ship", 1)
				})

				s.want(s.result(id), tc.want, tc.calls)
				if tc.want == hinted {
					s.want(s.redo(id, "ship"), `"ship"`, strings.TrimSpace(tc.calls+" ship ship"))
				}
			})
		})
	}
}

func TestRun_finalFailureIsRepeatedOnlyByRedo(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		s.serve(func(ctx context.Context, input string, job client.Leased) (any, error) {
			parts, err := s.runFlakyChildren(ctx, input, job)
			if failed, ok := errors.AsType[*client.ChildError](err); ok {
				_, refundErr := s.failingStep(ctx, job, "refund", 1)
				if refundErr == nil && (fmt.Sprint(parts) != "[ good]" || jobs.CodeOf(failed.Errs[0]) != jobs.CodeFailed || failed.Errs[1] != nil) {
					s.Errorf("got the outputs %q and the errors %v", parts, failed.Errs)
				}
				return nil, cmp.Or(refundErr, err)
			}
			return input + strings.Join(parts, " "), err
		})
		id := s.submit()
		got := s.result(id)
		failure := "run parts: job " + jobstest.Must(s.c.Children(s.Context(), id)).Jobs[0].ID + " failed: flaky" + redoHint("parts")

		s.want(got, "failed after 2: "+failure, "bad good refund refund")
		s.want(s.retry(id), "failed after 3: "+failure, "bad good refund refund")
		s.want(s.redo(id, "parts"), `"bad good"`, "bad good refund refund bad")
	})
}
