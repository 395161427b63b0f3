package progress

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/joberr"
	"workmanager/node/cli/internal/screen"
	"workmanager/node/internal/display"
	"workmanager/node/runner"
	"workmanager/node/runner/input"
	"workmanager/web/client"
)

func TestRunProgress_barFitsWidth(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 11, 25, 14, 20, 40, 0, time.UTC)
	// of returns a run with finished jobs of 6 s each, four at a time, and the named jobs running.
	of := func(all, done, failed int, names ...string) *runProgress {
		r := &runProgress{all: all, running: map[int]runningJob{}}
		for i := range done + failed {
			in := input.Record{Fields: []string{"before"}, N: i + 1}
			r.start(in, at.Add(time.Duration(i/4)*6*time.Second))
			res := runner.Result{Input: in}
			if i < failed {
				res.Err = errors.New("exit 1")
			}
			r.stop(in, at.Add(time.Duration(i/4+1)*6*time.Second))
			r.end(res)
		}
		for i, name := range names {
			r.start(input.Record{Fields: []string{name}, N: 1000 + i}, at.Add(time.Duration(30+i)*time.Second))
		}
		return r
	}
	wavs := []string{"episode-12-23.wav", "episode-12-24.wav", "episode-12-25.wav", "episode-12-26.wav"}
	for _, tc := range []struct {
		name  string
		r     *runProgress
		width int
		want  string
	}{
		{"80_columns", of(40, 19, 1, wavs...), 80, `
[###########-------------]  19/40  1 failed  4 running  about 28s left
  5.1s episode-12-23.wav  4.1s episode-12-24.wav  3.1s episode-12-25.wav  +1`},
		{"60_columns", of(40, 19, 1, wavs...), 60, `
[######-------]  19/40  1 failed  4 running  about 28s left
  5.1s episode-12-23.wav  4.1s episode-12-24.wav  +2`},
		{"200_columns", of(40, 19, 1, wavs...), 200, `
[###########-------------]  19/40  1 failed  4 running  about 28s left
  5.1s episode-12-23.wav  4.1s episode-12-24.wav  3.1s episode-12-25.wav  2.1s episode-12-26.wav`},
		{"20_columns", of(40, 19, 1, wavs...), 20, `
19/40  1 … 28s left
  5.1s ep…av  +3`},
		{"nothing_has_ended", of(4000, 0, 0, wavs[0]), 80, `
[------------------------]      0/4,000  1 running
  5.1s episode-12-23.wav`},
		{"lines_as_they_come", of(0, 20, 0), 80, `
20 done  0 running`},
		{"strange_names", of(40, 20, 0, "a\nb\x1b[2J\u202ec", "東京の長い名前のファイル東京の長い名前のファイル.wav", "😀 smile"), 80, `
[############------------]  20/40  3 running  about 29s left
  5.1s a b [2J c  4.1s 東京の長い名前のフ…ファイル.wav  3.1s 😀 smile`},
	} {
		t.Run(tc.name, func(t *testing.T) {
			lines := tc.r.bar(at.Add(35*time.Second+100*time.Millisecond), tc.width)
			if got := "\n" + strings.Join(lines, "\n"); got != tc.want {
				t.Errorf("got%s\nwant%s", got, tc.want)
			}
			for _, line := range lines {
				if display.Columns(line) >= tc.width {
					t.Errorf("%d columns of %d: %s", display.Columns(line), tc.width, line)
				}
			}
		})
	}
}

func TestRunProgress_remaining(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 11, 25, 14, 20, 40, 0, time.UTC)
	// With jobs of 6 s, four at a time, the estimate is always within 10%.
	r := &runProgress{all: 40, running: map[int]runningJob{}}
	for n := range 40 {
		now := at.Add(time.Duration(n/4) * 6 * time.Second)
		if n >= 4 {
			r.stop(input.Record{N: n - 4}, now)
			r.end(runner.Result{Input: input.Record{N: n - 4}})
		}
		r.start(input.Record{N: n}, now)
		if n%4 != 3 || n < 4 {
			continue
		}
		for _, later := range []time.Duration{0, 3 * time.Second, 5 * time.Second} {
			got, want := r.remaining(now.Add(later)), at.Add(time.Minute).Sub(now.Add(later))
			if got < want*9/10 || got > want*11/10 {
				t.Errorf("after %s: remaining = %s, want %s", now.Add(later).Sub(at), got, want)
			}
		}
	}
	// Jobs done by an earlier process do not affect the rate.
	r = &runProgress{all: 1000, running: map[int]runningJob{}}
	for n := range 900 {
		r.end(runner.Result{Input: input.Record{N: n}, Before: true})
	}
	r.start(input.Record{N: 900}, at)
	r.stop(input.Record{N: 900}, at.Add(2*time.Second))
	r.end(runner.Result{Input: input.Record{N: 900}})
	if got, want := r.remaining(at.Add(2*time.Second)), 198*time.Second; got != want {
		t.Errorf("remaining = %s, want %s", got, want)
	}
}

func TestFormatHeader(t *testing.T) {
	t.Parallel()
	for want, got := range map[string]string{
		"run episode-12: 40 files, 4 slots for ffmpeg": formatHeader("episode-12", "ffmpeg", "40 files", 4),
		"run ffmpeg: 1 file, 0 B, 1 slot":              formatHeader("", "ffmpeg", describeFiles([]string{"absent"}), 1),
		"run du: 1 input, on workers only":             formatHeader("", "du", describeFiles([]string{"."}), 0),
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestSummary_text(t *testing.T) {
	t.Parallel()
	const id = "01a289dd-837c-8817-a93b-7e3634e478ed"
	failed := func(name, why, stderr string) failure {
		f := failure{Input: name, Error: why, ID: id, job: jobs.ID{1}}
		f.setStderr([]byte(stderr))
		return f
	}
	html := failed("episode-12-07.wav", "exit 1: Invalid data found", "[in#0] Error opening input\n  Error opening input file pipe:0.\r\n\nInvalid data found\n")
	html.where, html.notes = "same error on 2 workers", []string{"The file looks like HTML"}
	full := failed("episode-12-23.wav", "exit 1: No space left on device", "No space left on device")
	full.where, full.notes = "only on i-0c3d9e21", []string{"A retry may succeed"}
	limit := failed("a\nb", "ended after its limit of 10m", "")
	memory := failed("big", "it was beyond its limit of 200 MiB of memory (ask for more with --memory)", "")
	memory.where = "same error on 2 workers"
	var many []failure
	for i := range 7 {
		many = append(many, failed(fmt.Sprintf("disk-%d.wav", i), "exit 1: No space left on device", ""))
	}
	for i := range 22 {
		name := fmt.Sprintf("tape-%04da.wav", 388+i)
		many = append(many, failed("in/"+name, fmt.Sprintf("exit 1: %s: invalid data at 0x%x", name, 0xabc0+i), ""))
	}
	slowest, largest := runner.Peak{Input: "a\x1b[2J.wav", Seconds: 80}, runner.Peak{Input: "b.wav", Usage: jobs.Usage{MaxRSSBytes: 200 << 20}}
	var causes []failure
	for _, user := range strings.Fields("ann bob cem dee eve fay") {
		causes = append(causes, failed("x", "exit 1: no user '"+user+"'", ""), failed("x", "exit 1: KeyError: 'tax_rate'", ""))
	}
	causes = append(causes, failed("x", "exit 1: KeyError: 'STRIPE_KEY'", ""), failed("1", "exit 1: HTTP 404", ""), failed("2", "exit 1: HTTP 503", ""))
	var different []failure
	for i := range 14 {
		different = append(different, failed("x", "exit 1: "+strings.Repeat("y", i+1), ""))
	}
	for _, tc := range []struct {
		name string
		e    summary
		want string
	}{
		{"all_well", summary{sum: runner.Summary{Done: 40, Bytes: 163 << 20}, took: 88 * time.Second, hasFiles: true},
			`40 of 40 done in 1m 28s: 40 files, 163 MiB of output.`},
		{"a_long_run_names_its_peaks", summary{sum: runner.Summary{Done: 2, Bytes: 7, Slowest: slowest, Largest: largest}, took: 88 * time.Second}, `
2 of 2 done in 1m 28s: 7 B of output.
Slowest job: 1m20s (a [2J.wav). Peak memory: 200 MiB (b.wav).`},
		{"to_stdout_after_an_earlier_run", summary{sum: runner.Summary{Done: 1, Before: 1, Bytes: 7, Slowest: slowest, Largest: largest}, took: 12 * time.Millisecond},
			`1 of 1 done in 12ms: 7 B of output, 1 from an earlier run.`},
		{"a_few_failures", summary{sum: runner.Summary{Done: 38, Failed: 3, Bytes: 155 << 20}, took: 88 * time.Second, hasFiles: true,
			failures: []failure{html, full, limit}, dashboard: "http://10.0.0.1:5000/", nodeFlag: " --node http://10.0.0.1:5000"}, `
38 of 41 done in 1m 28s: 38 files, 155 MiB of output. 3 failed:

  episode-12-07.wav  exit 1, same error on 2 workers. The file looks like HTML.
      Error opening input file pipe:0.
      Invalid data found
  episode-12-23.wav  exit 1, only on i-0c3d9e21. A retry may succeed.
      No space left on device
  a b  ended after its limit of 10m

Run the same command again to retry the failed jobs.
Details:  workmanager job get ` + id + ` --node http://10.0.0.1:5000
Dashboard:  http://10.0.0.1:5000/`},
		{"a_long_reason", summary{sum: runner.Summary{Failed: 1}, took: time.Second, failures: []failure{memory}}, `
0 of 1 done in 1s. 1 failed:

  big  it was beyond its limit of 200 MiB of memory (ask for more with
       --memory), same error on 2 workers

Run the same command again to retry the failed jobs.
Details:  workmanager job get ` + id},
		{"many_failures", summary{sum: runner.Summary{Failed: 29}, took: 3700 * time.Second, failures: many}, `
0 of 29 done in 1h 01m. 29 failed:

  22 x exit 1: tape-0388a.wav: invalid data at 0xabc0  in/tape-0388a.wav, ...
   7 x exit 1: No space left on device                 disk-0.wav, ...

Run the same command again to retry the failed jobs.
Details:  workmanager job get ` + id},
		{"causes", summary{sum: runner.Summary{Failed: 15}, took: time.Second, failures: causes}, `
0 of 15 done in 1s. 15 failed:

  6 x exit 1: no user 'ann'           x, ...
  6 x exit 1: KeyError: 'tax_rate'    x, ...
  1 x exit 1: KeyError: 'STRIPE_KEY'  x
  1 x exit 1: HTTP 404                1
  1 x exit 1: HTTP 503                2

Run the same command again to retry the failed jobs.
Details:  workmanager job get ` + id},
		{"many_errors", summary{sum: runner.Summary{Failed: 14}, took: time.Second, failures: different}, `
0 of 14 done in 1s. 14 failed:

  1 x exit 1: y           x
  1 x exit 1: yy          x
  1 x exit 1: yyy         x
  1 x exit 1: yyyy        x
  1 x exit 1: yyyyy       x
  1 x exit 1: yyyyyy      x
  1 x exit 1: yyyyyyy     x
  1 x exit 1: yyyyyyyy    x
  1 x exit 1: yyyyyyyyy   x
  1 x exit 1: yyyyyyyyyy  x
  4 with other errors

Run the same command again to retry the failed jobs.
Details:  workmanager job get ` + id},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got, want := tc.e.text(80), strings.TrimPrefix(tc.want, "\n"); got != want {
				t.Errorf("got\n%s\nwant\n%s", got, want)
			}
		})
	}
	for want, got := range map[string]string{
		"stopped; 21 of 40 are done and kept. The same command resumes.":                                                                    interruptedText(21, 40, 0, "The same command"),
		"stopped; 1 is done and kept. The command without --fresh resumes.":                                                                 interruptedText(1, 0, 0, resumingCommand(&runner.Config{Fresh: true})),
		"stopped; 1 of 5 is done and kept. The same command resumes.\n3 jobs continue on workers. The same command collects their outputs.": interruptedText(1, 5, 3, resumingCommand(&runner.Config{})),
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestFailure_setAttempts(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name  string
		tries []jobs.Try
		where string
		notes int
	}{
		{"here_only", []jobs.Try{{Worker: "here", Error: "exit 1"}, {Worker: "here", Error: "exit 1"}}, "", 0},
		{"the_same_on_two", []jobs.Try{{Worker: "here", Error: "x.wav: bad at 7"}, {Worker: "b", Error: "x.wav: bad at 8"}}, "same error on 2 workers", 0},
		{"different_on_two", []jobs.Try{{Worker: "here", Error: "no space"}, {Worker: "b", Error: "exit 1"}}, "", 0},
		{"another_one", []jobs.Try{{Worker: "b", Error: "exit 1"}, {Worker: "here", Lost: true, Error: "lost"}}, "tried only on b", 1},
		{"none", nil, "", 0},
	} {
		f := failure{Input: "x.wav"}
		if f.setAttempts(tc.tries, "here"); f.where != tc.where || len(f.notes) != tc.notes {
			t.Errorf("%s: %q and %q, want %q and %d notes", tc.name, f.where, f.notes, tc.where, tc.notes)
		}
	}
}

func TestDiagnose_fetchesStderrOfRemoteAttempt(t *testing.T) {
	t.Parallel()
	id := jobs.ID{6: 0x80, 8: 0x80, 15: 1}
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/v1/jobs/" + id.String():
			fmt.Fprintf(w, `{"id":%q,"state":"failed","error":"exit 1: bad","kind":"k","created_at":"2026-11-25T14:20:40Z","tries":[{"worker":"here","error":"exit 1: bad"},{"worker":"b","error":"exit 1: bad"}]}`, id)
		case "/v1/jobs/" + id.String() + "/stderr":
			fmt.Fprintln(w, "first\nbad")
		default:
			http.NotFound(w, r)
		}
	}))
	defer node.Close()
	cl := &client.Client{URLs: []string{node.URL}}
	defer cl.Close()
	s := &Run{opts: RunConfig{Client: cl}, cfg: &runner.Config{Worker: "here"}, failures: []failure{{Input: "a line", Error: "failed", isLine: true, job: id}}}
	s.diagnose(t.Context(), "here")
	f := s.failures[0]
	if got, want := fmt.Sprintf("%s, %s: %q", f.reason, f.where, f.stderr), `exit 1, same error on 2 workers: ["first" "bad"]`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestSniffMismatch(t *testing.T) {
	t.Parallel()
	const html, pdf, png = "<!DOCTYPE html><title>404", "%PDF-1.7", "\x89PNG\r\n\x1a\n"
	dir := t.TempDir()
	for _, tc := range []struct{ name, text, want string }{
		{"a.jpg", html, "HTML"}, {"a.pdf", html, "HTML"}, {"b.pdf", png, "an image"}, {"b.html", pdf, "a PDF"},
		{"c.jpg", png, ""}, {"c.html", html, ""}, {"c.txt", html, ""}, {"c.svg", "<!-- a --><svg>", ""}, {"c", html, ""},
		{"d.jpg", "", ""}, {"d.pdf", "some text", ""}, {"d.docx", "PK\x03\x04", ""}, {"e.pdf", "BMP is a word", ""},
	} {
		name := filepath.Join(dir, tc.name)
		if err := os.WriteFile(name, []byte(tc.text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := sniffMismatch(name); got != tc.want {
			t.Errorf("%s with %q looks like %q, want %q", tc.name, tc.text, got, tc.want)
		}
	}
	if got := sniffMismatch(filepath.Join(dir, "missing.jpg")); got != "" {
		t.Errorf("a missing file looks like %q", got)
	}
}

// Stdout and stderr are not terminals, and each job takes 10 s of virtual time.
func TestRun_logOutput(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name       string
		jobs, fail int
		stderr     string // "+N" is the time N after the start
		stdout     string
	}{
		{"a_short_run_is_silent", 2, 0, "", "1.out\n2.out\n"},
		{"a_short_one_with_a_failure", 2, 2, `
+0s run cat: inputs from a stream, 1 slot
+20s FAILED 2: exit 1: no
1 of 2 done in 20s: 1 file, 7 B of output. 1 failed:

  2  exit 1
      no

Run the same command again to retry the failed jobs.
`, "1.out\n"},
		{"a_long_one_says_how_far_it_is", 7, 0, `
+0s run cat: inputs from a stream, 1 slot
+30s 2 done, 0 failed, 1 running
+1m0s 5 done, 0 failed, 1 running
7 of 7 done in 1m 10s: 7 files, 49 B of output.
`, "1.out\n2.out\n3.out\n4.out\n5.out\n6.out\n7.out\n"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var stderr, stdout bytes.Buffer
				cfg := runner.Config{Command: []string{"/bin/cat"}, Out: "{}.out", Jobs: 1}
				began := time.Now()
				s := StartRun(RunConfig{Config: screen.Config{Stdout: &stdout, Stderr: &stderr, Interval: 30 * time.Second}}, &cfg)
				s.Planned(1, -1)
				time.Sleep(100 * time.Millisecond) // so that no job ends exactly when a line is due
				var sum runner.Summary
				for n := range tc.jobs {
					in := input.Record{Fields: []string{fmt.Sprint(n + 1)}, N: n + 1}
					s.Started(in)
					time.Sleep(10 * time.Second)
					r := runner.Result{Input: in, Target: in.Name() + ".out", Bytes: 7}
					if in.N == tc.fail {
						r.Err = &joberr.Failed{Reason: "exit 1: no", Stderr: []byte("no\n")}
						sum.Failed++
					} else {
						sum.Done++
						sum.Bytes += r.Bytes
					}
					s.Stopped(in)
					s.Ended(r)
				}
				if err := s.Stop(); err != nil {
					t.Error(err)
				}
				s.PrintSummary(t.Context(), sum)
				want := strings.TrimPrefix(tc.stderr, "\n")
				for _, after := range []time.Duration{0, 20 * time.Second, 30 * time.Second, time.Minute} {
					want = strings.ReplaceAll(want, "+"+after.String()+" ", began.Add(after).Format(time.TimeOnly)+" ")
				}
				if stderr.String() != want || stdout.String() != tc.stdout {
					t.Errorf("stderr\n%s\nwant\n%s\nstdout %q, want %q", &stderr, want, &stdout, tc.stdout)
				}
			})
		})
	}
}

func TestRun_logsEachWaitReasonOnce(t *testing.T) {
	s := &Run{cfg: &runner.Config{}, console: &screen.Console{}, isVerbose: true}
	for _, why := range []string{"", "It has failed, and is tried again in 2.1 s.", "It has failed, and is tried again in 1 s.", "", "No node answers.", "No node answers."} {
		s.Waiting(why)
	}
	if len(s.pendingLines) != 2 || !strings.Contains(s.pendingLines[0], "in 2.1 s") || !strings.Contains(s.pendingLines[1], "No node") {
		t.Errorf("lines = %q", s.pendingLines)
	}
}

func TestWorkerHint_neverTakesTheKindForAProgram(t *testing.T) {
	for _, tc := range []struct{ kind, command, want string }{
		{"export", "", "--kind export=COMMAND"},
		{"export", "gzip -9", "--programs"},
		{"gzip", "gzip -9", "--kind gzip"},
		{"", "gzip -9", "--programs"},
	} {
		got := workerHint(&runner.Config{Kind: tc.kind, Command: strings.Fields(tc.command)})
		if !strings.HasSuffix(got, "workmanager worker "+tc.want) {
			t.Errorf("kind %q, command %q: got %q, want %s", tc.kind, tc.command, got, tc.want)
		}
	}
}

func BenchmarkRun_events(b *testing.B) {
	s := &Run{count: runProgress{running: map[int]runningJob{}}}
	for n := range 64 {
		s.Started(input.Record{Fields: []string{"other"}, N: -n})
	}
	for n := 1; b.Loop(); n++ {
		s.Started(input.Record{Fields: []string{"input"}, N: n})
		s.Ended(runner.Result{Input: input.Record{Fields: []string{"input"}, N: n}})
	}
}
