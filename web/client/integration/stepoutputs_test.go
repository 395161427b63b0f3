package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/client"
)

// serveSized serves parent for the jobs without an input. A child's output has as many bytes as its input says.
func (s *stepTest) serveSized(parent func(context.Context, client.Leased) (any, error)) {
	startServe(s.T, s.c, client.ServeOptions{}, func(ctx context.Context, input io.Reader, job client.Leased) (io.Reader, error) {
		size, err := strconv.Atoi(string(jobstest.Must(io.ReadAll(input))))
		if err != nil {
			result, err := parent(ctx, job)
			return strings.NewReader(fmt.Sprint(result)), err
		}
		return strings.NewReader(strings.Repeat("x", size)), nil
	})
}

// runSized runs the children of serveSized, and returns the sizes of their outputs, or -1 for none.
func runSized(ctx context.Context, job client.Leased, name string, sizes ...int) (got []int, _ error) {
	outputs, err := job.Run[client.Data](ctx, name, "k", sizes, client.ChildOptions{})
	for _, open := range outputs {
		size := int64(-1)
		if open != nil {
			_, size, _ = open()
		}
		got = append(got, int(size))
	}
	return got, err
}

func TestRun_readsOutputsWithFewRequests(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		sizes              []int
		watches, downloads int64 // in the attempt that ends the run, and one replay
	}{
		"empty":              {[]int{0}, 1, 0},
		"16 KiB":             {[]int{8 << 10, 0, 8 << 10}, 1, 0},
		"more than 16 KiB":   {[]int{8 << 10, 0, 8<<10 + 1}, 2, 0},
		"more than a page":   {slices.Repeat([]int{256 << 10}, 17), 4, 0},
		"large ones at once": {append(slices.Repeat([]int{256<<10 + 1}, 3), 1), 2, 6},
	} {
		t.Run(name, func(t *testing.T) {
			withSteps(t, func(s *stepTest) {
				const delay = time.Second
				var watches, downloads atomic.Int64
				s.intercept("/watch", func(*http.Request) error {
					watches.Add(1)
					return nil
				})
				s.intercept("/output", func(*http.Request) error {
					downloads.Add(1)
					time.Sleep(delay)
					return nil
				})

				s.serveSized(func(ctx context.Context, job client.Leased) (any, error) {
					start := time.Now()
					sizes, err := runSized(ctx, job, "parts", tc.sizes...)
					if err == nil && (!slices.Equal(sizes, tc.sizes) || time.Since(start) >= 2*delay) {
						s.Errorf("attempt %d got the sizes %v after %v", job.Attempt, sizes, time.Since(start))
					}
					return "done", errors.Join(err, job.Sleep(ctx, "replay", time.Second))
				})
				got := s.result(s.submit())

				const ownDownloads = 1
				s.want(fmt.Sprint(got, watches.Load(), downloads.Load()-ownDownloads), fmt.Sprint("done", tc.watches, tc.downloads), "")
			})
		})
	}
}

// completeChild completes the next job of the kind "child", and returns its ID. It fails the job if output is "".
func (s *stepTest) completeChild(output string) jobs.ID {
	child := jobstest.Must(s.c.Take(s.Context(), "child", client.WorkOptions{Wait: jobs.MaxWait}))
	defer child.Close()
	if output == "" {
		jobstest.Check(s, child.Lease.Fail(s.Context(), client.Permanent(errFlaky)))
	} else {
		jobstest.Check(s, child.Lease.Complete(s.Context(), client.Bytes([]byte(output)), nil))
	}
	return child.ID
}

func TestRun_outputThatIsGoneHidesNoFailure(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ sibling, want string }{
		"a sibling has failed": {"", `^failed after 1: run parts: job \S+ failed: flaky \[not_completed failed\]$`},
		"all have completed":   {"2", `^failed after 1: run parts: job \S+ has no output`},
	} {
		t.Run(name, func(t *testing.T) {
			withSteps(t, func(s *stepTest) {
				s.serve(func(ctx context.Context, _ string, job client.Leased) (any, error) {
					parts, err := job.Run[int](ctx, "parts", "child", []int{1, 2}, client.ChildOptions{})
					if failed, ok := errors.AsType[*client.ChildError](err); ok {
						err = fmt.Errorf("%w [%s %s]", err, jobs.CodeOf(failed.Errs[0]), jobs.CodeOf(failed.Errs[1]))
					}
					return parts, err
				})
				id := s.submit()
				jobstest.Check(s, s.c.DropOutput(s.Context(), s.completeChild("1")))
				s.completeChild(tc.sibling)

				if got := s.result(id); !regexp.MustCompile(tc.want).MatchString(got) {
					s.Errorf("got %s, want %s", got, tc.want)
				}
			})
		})
	}
}

// The client of 0.20.0 saves no outputs.
func TestRun_continuesAChainThatHasNoOutputs(t *testing.T) {
	withSteps(t, func(s *stepTest) {
		handle := func(ctx context.Context, _ string, job client.Leased) (any, error) {
			return job.Run[int](ctx, "parts", "child", []int{1}, client.ChildOptions{})
		}
		stop := s.serve(handle)
		id := s.submit()
		s.awaitSuspension(id)
		stop()

		s.post(id, `run parts, children, [{"id":"`+s.completeChild("7").String()+`","state":"completed"}]`)
		s.serve(handle)
		s.want(s.result(id), "[7]", "")
	})
}
