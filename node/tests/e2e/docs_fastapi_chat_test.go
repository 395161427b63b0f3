//go:build linux

package e2e

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// chatService is chat.py of fastapi.md, with a model of testdata/clients/chat_worker.py.
type chatService struct {
	t         *testing.T
	dir, addr string
	python    []string // the command, with its environment
	worker    *harness.Process
}

// newChatService starts the worker. nodes is the setting of WORKMANAGER_NODE, with that name.
func newChatService(t *testing.T, nodes, model string) *chatService {
	s := &chatService{t: t, dir: t.TempDir(), addr: jobstest.ReserveAddr(t)}
	harness.WriteText(t, filepath.Join(s.dir, "chat.py"), sourceFiles(t, jobstest.Path("web/docs/fastapi.md"))["chat.py"])

	path := "PYTHONPATH=" + jobstest.Path("web/clients") + ":" + s.dir
	s.python = []string{"env", nodes, path, needTool(t, "WORKMANAGER_E2E_FASTAPI"), "-B"}
	s.worker = s.launch("worker", jobstest.Path("node/tests/e2e/testdata/clients/chat_worker.py"), model, s.dir)
	return s
}

// launch starts Python with room for a connection to each reader.
func (s *chatService) launch(name string, args ...string) *harness.Process {
	argv := append([]string{"sh", "-c", `ulimit -S -n 4096 && exec "$@"`, "sh"}, s.python...)
	return harness.Launch(s.t, name, append(argv, args...)...)
}

func (s *chatService) serve() *harness.Process {
	host, port, err := net.SplitHostPort(s.addr)
	jobstest.Check(s.t, err)
	server := s.launch("uvicorn", "-m", "uvicorn", "chat:app", "--host", host, "--port", port, "--no-access-log")
	server.AwaitText("Uvicorn running")
	return server
}

// signal creates a file for which the model waits.
func (s *chatService) signal(name string) {
	harness.WriteText(s.t, filepath.Join(s.dir, name), "")
}

func TestDocs_fastAPIStreamsAnAnswerThroughNginxToABrowser(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	chat := newChatService(t, "WORKMANAGER_NODE="+n.URL(""), "stepped")
	server := chat.serve()

	b := browse(t, "http://"+startNginx(t, &harness.Node{Addr: chat.addr}).addr+"/")
	shows := func(text string) {
		t.Helper()
		harness.Poll(t, harness.SyncTimeout, "the answer is "+text, func() string {
			if got := ask[string](b, `document.querySelector("#answer").textContent`); got != text {
				return quoted(got)
			}
			return ""
		})
	}
	awaitClosedStream := func() {
		t.Helper()
		b.holds(harness.SyncTimeout, `events.readyState === EventSource.CLOSED`)
	}

	// A retry replaces the text.
	b.script(`ask("why")`)
	shows("attempt 1: why")
	chat.signal("why-1")
	shows("attempt 2: why")

	// While the service restarts, nginx answers 502, at which the browser gives up.
	server.Signal(syscall.SIGKILL)
	server.Wait(harness.SyncTimeout)
	awaitClosedStream()
	chat.serve()
	chat.signal("why-2")
	shows("attempt 2: why, and what only the output has")

	// A new question stops the model, and so does the button, which keeps the text.
	b.script(`ask("when")`)
	shows("attempt 1: when")
	b.script(`ask("how")`)
	shows("attempt 1: how")
	chat.worker.AwaitText("when was cancelled")
	b.click("Stop")
	chat.worker.AwaitText("how was cancelled")
	awaitClosedStream()
	shows("attempt 1: how")

	b.script(`ask("secret")`)
	shows("No answer. Please try again.")
}

// chatReader asks one question, and reads the events of its answer as the page does.
type chatReader struct {
	question string
	words    atomic.Int64 // in the text so far
	id, text string       // valid once read has returned
}

// read returns after the last event. Every text must be a start of what the model "counting" yields.
func (r *chatReader) read(t *testing.T, c *http.Client, base string) error {
	ask := jobstest.Must(http.NewRequestWithContext(t.Context(), "POST", base+"/questions", strings.NewReader(r.question)))
	asked, err := c.Do(ask)
	if err != nil {
		return err
	}
	defer asked.Body.Close()
	if err := json.NewDecoder(asked.Body).Decode(&r.id); err != nil {
		return fmt.Errorf("%s: %w", asked.Status, err)
	}

	stream, err := c.Do(jobstest.Must(http.NewRequestWithContext(t.Context(), "GET", base+"/answers/"+r.id, nil)))
	if err != nil {
		return err
	}
	defer stream.Body.Close()

	lines := bufio.NewScanner(stream.Body)
	lines.Buffer(nil, mib)
	for lines.Scan() {
		data, isData := strings.CutPrefix(lines.Text(), "data: ")
		if !isData {
			continue
		}
		if isLast, err := r.apply(data); isLast || err != nil {
			return err
		}
	}
	return errors.Join(errors.New("the stream has no last event"), lines.Err())
}

func (r *chatReader) apply(data string) (isLast bool, _ error) {
	var event struct {
		Text          string
		Replace, Last bool
	}
	if err := json.Unmarshal([]byte(data), &event); err != nil {
		return false, err
	}

	count := r.words.Load()
	if event.Replace {
		r.text, count = "", 0
	}
	r.text += event.Text
	for word := range strings.FieldsSeq(event.Text) {
		if word != fmt.Sprintf("%s.%d", r.question, count) {
			return false, fmt.Errorf("word %d is %q", count, word)
		}
		count++
	}
	r.words.Store(count)
	return event.Last, nil
}

// Guarantee: applications.
func TestDocs_fastAPIChatServesManyReadersWithFewThreadsAndOutlastsANode(t *testing.T) {
	tier.Soak(t)
	heavy(t)
	const maxThreads, wordsPerPhase = 50, 20
	p := newPair(t, "--workers", "0")
	chat := newChatService(t, p.nodeVariable(), "counting")
	server := chat.serve()

	var reading sync.WaitGroup
	t.Cleanup(reading.Wait)
	c := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	readers := make([]chatReader, 1000)
	var ended atomic.Int64
	for i := range readers {
		r := &readers[i]
		r.question = fmt.Sprint("q", i)
		reading.Go(func() {
			defer ended.Add(1)
			if err := r.read(t, c, "http://"+chat.addr); err != nil && t.Context().Err() == nil {
				t.Errorf("%s: %v", r.question, err)
			}
		})
	}

	threads := 0
	await := func(what string, isDone func(i int) bool) {
		t.Helper()
		harness.PollSlowly(t, harness.SyncTimeout, what, func() string {
			threads = max(threads, len(jobstest.Must(os.ReadDir(fmt.Sprintf("/proc/%d/task", server.Cmd.Process.Pid)))))
			for i := range readers {
				if !isDone(i) && !t.Failed() {
					return fmt.Sprintf("%s has %d words", readers[i].question, readers[i].words.Load())
				}
			}
			return ""
		})
	}

	await("every reader gets live text", func(i int) bool { return readers[i].words.Load() >= wordsPerPhase })
	p.a.Kill()
	atKill := make([]int64, len(readers))
	for i := range readers {
		atKill[i] = readers[i].words.Load()
	}
	await("every text continues", func(i int) bool { return readers[i].words.Load() >= atKill[i]+wordsPerPhase })
	chat.signal("finish")
	await("every stream ends", func(int) bool { return ended.Load() == int64(len(readers)) })
	if t.Failed() {
		return
	}

	for i := range readers {
		p.b.AwaitOutput(readers[i].id, readers[i].text)
	}
	t.Logf("%d readers took at most %d threads", len(readers), threads)
	if threads >= maxThreads {
		t.Errorf("uvicorn had %d threads, want fewer than %d", threads, maxThreads)
	}
}
