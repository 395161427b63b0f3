package server_test

import (
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/client"
)

type countedBody struct {
	io.ReadCloser
	bytes *atomic.Int64
}

func (b countedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.bytes.Add(int64(n))
	return n, err
}

func TestClient_Submit_sendsInputRaw(t *testing.T) {
	t.Parallel()
	input := strings.Repeat("\x00\xff\n", 200_000)
	needs := client.Needs{Cores: 2, Memory: 1 << 20, Timeout: 1500 * time.Millisecond, Arch: "arm64"}
	k := newTasks(t)
	h := validated(t, (&fake{tasks: k, job: k.view}).server(t))
	var received atomic.Int64
	s := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		counted := r.Clone(r.Context())
		counted.Body = countedBody{r.Body, &received}
		h.ServeHTTP(w, counted)
	}))
	c := &client.Client{URLs: []string{s.URL}}
	defer c.Close()
	file, err := c.Upload(t.Context(), client.Bytes([]byte("model")))
	if err != nil {
		t.Fatal(err)
	}
	for i, task := range []client.Task{
		{Args: []string{"-x"}},
		{Args: []string{strings.Repeat("long\n", 2000), "\xff"}},
		{Env: map[string]string{"A": "1\n"}, Program: "p", Files: []client.TaskFile{{Path: "m", Sum: file.Sum}}},
	} {
		task.Kind, task.Needs, task.Input = "k", needs, client.Bytes([]byte(input))
		received.Store(0)
		v, err := c.Submit(t.Context(), task)
		if err != nil {
			t.Fatal(err)
		}
		got := k.find(t, v.ID.String())
		gotInput := k.input(t, v.ID.String())
		encoded := k.action(t, v.ID)
		action, err := jobs.DecodeAction(encoded)
		if err != nil || gotInput != input || got.Needs != needs || len(action.Args) != len(task.Args) || len(action.Files) != len(task.Files) || action.Env["A"] != task.Env["A"] {
			t.Errorf("job %d: stored %.200s with %+v and %d bytes (%v)", i, encoded, got.Needs, len(gotInput), err)
		}
		if received.Load() > int64(len(input))*11/10 {
			t.Errorf("job %d: %d bytes were sent for %d", i, received.Load(), len(input))
		}
	}
}

func TestSubmitRaw_checksTheFirstLineAndTheLimit(t *testing.T) {
	t.Parallel()
	s, _ := startTasks(t, func(f *fake) { f.limits = func(l *jobs.Limits) { l.InputBytes = 10 } })
	for _, test := range []struct {
		body   string
		status int
		text   string
	}{
		{`{"kind":"k"}`, 201, `"input_bytes":0`},
		{"{\"kind\":\"k\"}\r\n0123456789", 201, `"input_bytes":10`},
		{"{\"kind\":\"k\"}\n0123456789x", 413, "--max-input-bytes"},
		{"{\"iterations\":1}\nx", 422, "program jobs only"},
		{"{\"kind\":\"k\",\"data\":\"eA==\"}\nx", 422, "the input follows"},
		{"{\"kind\":\"k\",\"cpus\":1}\nx", 422, "no such field"},
		{"input only\n", 400, "JSON"},
	} {
		resp, err := s.Client().Post(s.URL+"/v1/jobs/raw", "application/octet-stream", strings.NewReader(test.body))
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(resp.Body)
		if resp.Body.Close(); resp.StatusCode != test.status || !strings.Contains(string(text), test.text) {
			t.Errorf("%q: got %d %s, want %d with %q", test.body, resp.StatusCode, text, test.status, test.text)
		}
	}
}
