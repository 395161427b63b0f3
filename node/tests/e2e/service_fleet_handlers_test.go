//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

var (
	applicationsPage = jobstest.Path("web/docs/applications.md")
	fleetPage        = jobstest.Path("web/docs/fleet-programs.md")
)

// fleetTimeout bounds a launch, a rollout or the end of a fleet on a busy machine.
const fleetTimeout = 3 * time.Minute

// handlerFleet is a pair whose fleet runs handlers, with the directory of a user who deploys to it.
type handlerFleet struct {
	*ec2Pair
	dir   string // has app/, as in fleet-programs.md
	nodes string // the user's WORKMANAGER_NODE
}

// startHandlerFleet starts the nodes, and creates the client web and the directory app, which lacks
// worker.py. Unlike newClosedPair it submits no job, for which a worker might be launched.
func startHandlerFleet(t *testing.T, p *ec2Pair) *handlerFleet {
	t.Helper()
	harness.Need(t, false, "python3")
	f := &handlerFleet{ec2Pair: p, dir: t.TempDir()}
	f.prefix = []string{"env", "WORKMANAGER_FLEET_RUNS=handlers"}
	f.a, f.b = f.up("a"), f.up("b")
	f.nodes = "https://" + f.b.Addr + ",https://" + f.a.Addr
	harness.OutputIn(t, f.dir, `mkdir app; cp "$1" app`, jobstest.Path("web/clients/workmanager.py"))
	harness.OutputIn(t, f.dir, pageLine(t, "printf '#!/bin/sh"))
	f.createToken("client", "web")
	f.awaitReplicated()
	return f
}

// newProcessFleet starts a pair with --fleet process. builds has the binaries of the nodes that run the last release.
func newProcessFleet(t *testing.T, builds map[string]string, flags ...string) *handlerFleet {
	t.Helper()
	return startHandlerFleet(t, idleProcessFleet(t, builds, flags...))
}

// idleProcessFleet configures a pair with --fleet process, but starts no node.
func idleProcessFleet(t *testing.T, builds map[string]string, flags ...string) *ec2Pair {
	t.Helper()
	p := idleClosedPair(t)
	p.builds = builds
	p.flags = append([]string{"--fleet", "process"}, flags...)
	t.Cleanup(func() {
		for _, pid := range fleetWorkers(p.keys) { // they outlive a killed node
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have ended
		}
		if t.Failed() {
			for _, name := range []string{"a", "b"} {
				log, _ := os.ReadFile(filepath.Join(p.data, name, "workers.log")) // the node may not have started
				t.Logf("workers of node %s:\n%s", name, harness.Tail(string(log), 8000))
			}
		}
	})
	return &ec2Pair{closedPair: p}
}

// fleetWorkers returns the process IDs of the workers that the nodes with these keys have started.
func fleetWorkers(keys string) (pids []int) {
	entries, _ := os.ReadDir("/proc") // fails only without /proc
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err == nil && computes("\x00--ca\x00"+keys+"/", pid) {
			pids = append(pids, pid)
		}
	}
	return pids
}

// pageLine returns the line of fleet-programs.md that starts with prefix.
func pageLine(t *testing.T, prefix string) string {
	t.Helper()
	for line := range strings.Lines(harness.ReadText(t, fleetPage)) {
		if strings.HasPrefix(line, prefix) {
			return line
		}
	}
	t.Fatalf("fleet-programs.md has no line that starts with %q", prefix)
	return ""
}

// start starts a command in the user's directory, with the token of a role or of web.
func (f *handlerFleet) start(token string, argv ...string) *harness.Process {
	f.t.Helper()
	return harness.LaunchBy(f.t, func(cmd *exec.Cmd) error {
		cmd.Dir = f.dir
		cmd.Env = append(cmd.Env, "WORKMANAGER_NODE="+f.nodes,
			"WORKMANAGER_CA="+filepath.Join(f.keys, "ca.crt"), "WORKMANAGER_TOKEN="+f.made.Tokens[token],
			"PATH="+filepath.Dir(harness.Binary)+":"+os.Getenv("PATH"))
		return harness.StartHere(cmd)
	}, filepath.Base(argv[0]), argv...)
}

// run returns the stdout of a command that must succeed.
func (f *handlerFleet) run(token string, argv ...string) string {
	f.t.Helper()
	p := f.start(token, argv...)
	p.MustSucceed()
	return p.Out.String()
}

// operate runs a shell command as the operator.
func (f *handlerFleet) operate(line string) string {
	f.t.Helper()
	return f.run("operator", "sh", "-ec", line)
}

// deploy registers a script as the next version of app, with the command of fleet-programs.md.
func (f *handlerFleet) deploy(t *testing.T, script string) {
	t.Helper()
	harness.WriteText(t, filepath.Join(f.dir, "app", "worker.py"), script)
	f.operate(`ops() { workmanager "$@"; }; ` + pageLine(t, "deploy()") + "deploy")
}

// awaitExplanation waits until "fleet explain" at node b contains want, and returns its output.
func (f *handlerFleet) awaitExplanation(want string) string {
	f.t.Helper()
	return f.awaitOutput("operator", want, "fleet", "explain", "-o", "table", "--limit", "1")
}

// awaitWarning waits until "status --check" at a node exits with a warning that contains want.
func (f *handlerFleet) awaitWarning(n *harness.Node, token, want string) {
	f.t.Helper()
	harness.PollSlowly(f.t, fleetTimeout, n.Name+" warns of "+want, func() string {
		p := f.start(token, harness.Binary, "status", "--check", "--node", "https://"+n.Addr)
		<-p.Exited
		if p.Code != 1 || !strings.Contains(p.Out.String(), want) {
			return fmt.Sprintf("exit code %d: %s", p.Code, p.Out.String())
		}
		return ""
	})
}

// get decodes the response of node b to a request with a token.
func (f *handlerFleet) get(token, path string, out any) {
	f.t.Helper()
	r, err := f.b.AskTLS("GET", path, "", f.made.Tokens[token])
	if err != nil || r.Status != http.StatusOK {
		f.t.Fatalf("GET %s: %v, %v", path, r, err)
	}
	harness.Decode(f.t, r, out)
}

// submitThumbnail submits a job that gets no retry.
func (f *handlerFleet) submitThumbnail(token string) (id string) {
	f.t.Helper()
	r, err := f.b.AskTLS("POST", "/v1/kinds/thumbnail/jobs?retries=0", "", f.made.Tokens[token])
	if err != nil || r.Status/100 != 2 {
		f.t.Fatalf("submit: %v, %v", r, err)
	}
	var j api.Job
	harness.Decode(f.t, r, &j)
	return j.ID
}

// AwaitJob waits until a job has completed at its first attempt, and returns its output.
func (f *handlerFleet) awaitJob(id string) (output string) {
	f.t.Helper()
	var j api.Job
	harness.PollSlowly(f.t, fleetTimeout, "job "+id+" has ended", func() string {
		f.get("operator", "/v1/jobs/"+id, &j)
		if j.FinishedAt == nil {
			return fmt.Sprintf("%+v", j)
		}
		return ""
	})
	if j.State != "completed" || len(j.Tries) != 1 { // Attempts also counts a lease that was released unused
		f.t.Fatalf("job %s did not complete at its first attempt: %+v", id, j)
	}
	r, err := f.b.AskTLS("GET", "/v1/jobs/"+id+"/output", "", f.made.Tokens["operator"])
	if err != nil || r.Status != http.StatusOK {
		f.t.Fatalf("output of job %s: %v, %v", id, r, err)
	}
	return string(r.Body)
}

// mustBeUntouched checks that a job is queued and has had no attempt.
func (f *handlerFleet) mustBeUntouched(id string) {
	f.t.Helper()
	var j api.Job
	f.get("operator", "/v1/jobs/"+id, &j)
	if j.State != "queued" || j.Attempts > 0 {
		f.t.Errorf("job %s is %s after %d attempts, want queued after none", id, j.State, j.Attempts)
	}
}

// AwaitReplicated waits until the pair would survive the loss of either disk.
func (f *handlerFleet) awaitReplicated() {
	f.t.Helper()
	harness.PollSlowly(f.t, convergeTimeout, "all is on two disks", func() string {
		for _, n := range []*harness.Node{f.a, f.b} {
			if s := f.status(n).Peer; !s.InStep || s.Arriving+s.UnderReplicated > 0 {
				return fmt.Sprintf("%s: %+v", n.Name, s)
			}
		}
		return ""
	})
}

// awaitNoWorkers waits until no process of --fleet process is left.
func (f *handlerFleet) awaitNoWorkers() {
	f.t.Helper()
	harness.PollSlowly(f.t, fleetTimeout, "all workers have exited", func() string {
		if pids := fleetWorkers(f.keys); len(pids) > 0 {
			return fmt.Sprintf("processes %v run", pids)
		}
		return ""
	})
}

// launches returns the number of workers that the nodes have launched since they started.
func (f *handlerFleet) launches() int64 { return f.fleet(f.a).Launched + f.fleet(f.b).Launched }

// scriptReturning returns a worker.py whose handlers return the value of a Python expression.
func scriptReturning(expression string) string {
	return "import os, workmanager\n" +
		"queue = workmanager.Client()\n" +
		"queue.work({kind: lambda job: " + expression + " for kind in ('thumbnail', 'publish')})\n"
}

// photoService is the application of applications.md on a fleet.
type photoService struct {
	*handlerFleet
	t       *testing.T
	gallery *gallery
	site    *harness.Node
	script  string            // worker.py
	want    map[string]string // the thumbnails, by photo
	held    sync.Map          // by photo, a channel whose closing lets the gallery respond
}

// ServeHTTP is the gallery, which delays its response after it has accepted a held photo.
func (s *photoService) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.gallery.ServeHTTP(w, r) // the response is buffered
	photo := strings.TrimPrefix(r.URL.Path, "/")
	if released, isHeld := s.held.Load(photo); isHeld && len(s.gallery.thumbnails(photo)) > 0 {
		<-released.(chan struct{})
	}
}

// startPhotoService starts the page's web server and registers its worker.
func startPhotoService(t *testing.T, f *handlerFleet) *photoService {
	t.Helper()
	s := &photoService{handlerFleet: f, t: t, want: map[string]string{}}
	s.gallery = &gallery{requests: map[string]int{}, published: map[string][]string{}}
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	s.site = &harness.Node{Addr: jobstest.ReserveAddr(t), HTTP: &http.Client{}}

	_, port, _ := strings.Cut(s.site.Addr, ":")
	adapt := strings.NewReplacer("8000", port, "http://127.0.0.1:8001", server.URL, "timeout=20", "timeout=600")
	files := sourceFiles(t, applicationsPage)
	s.script = adapt.Replace(files["worker.py"])
	harness.WriteText(t, filepath.Join(f.dir, "app.py"), adapt.Replace(files["app.py"]))
	s.site.Process = f.start("web", "env", "PYTHONPATH=app", "python3", "-B", "app.py")
	s.awaitStatus("none", "no such photo")
	f.deploy(t, s.script)
	return s
}

// awaitStatus waits for what the user sees, which the web server takes from its feed.
func (s *photoService) awaitStatus(photo, want string) {
	s.t.Helper()
	harness.PollSlowly(s.t, fleetTimeout, "the user sees "+want, func() string {
		if r, err := s.site.Ask("GET", "/photos/"+photo, nil); err != nil || string(r.Body) != want+"\n" {
			return fmt.Sprint(r, err)
		}
		return ""
	})
}

// upload uploads a new photo and returns its ID.
func (s *photoService) upload() string {
	s.t.Helper()
	pixel := fmt.Sprintf("%03d", len(s.want)%1000)
	image := "P6 128 96 255\n" + strings.Repeat(pixel, 128*96)
	photo := strings.TrimSpace(string(s.site.Must(http.StatusAccepted, "POST", "/photos", strings.NewReader(image)).Body))
	s.want[photo] = "P6 64 48 255\n" + strings.Repeat(pixel, 64*48)
	return photo
}

// holdPhotos uploads n photos, and returns when their handlers wait for the gallery's response.
func (s *photoService) holdPhotos(n int) (respond func()) {
	s.t.Helper()
	released := make(chan struct{})
	respond = sync.OnceFunc(func() { close(released) })
	s.t.Cleanup(respond)
	var photos []string
	for i := range n {
		photos = append(photos, s.upload())
		s.held.Store(photos[i], released)
	}
	for _, photo := range photos {
		harness.PollSlowly(s.t, fleetTimeout, "the gallery has photo "+photo, func() string {
			if len(s.gallery.thumbnails(photo)) == 0 {
				return "it has not"
			}
			return ""
		})
	}
	return respond
}

// rollOut deploys a second version, and uploads photos until it has handled one.
func (s *photoService) rollOut() {
	s.t.Helper()
	s.deploy(s.t, strings.Replace(s.script, "return small", `return "second version"`, 1))
	harness.PollEvery(s.t, time.Second/2, fleetTimeout, "the second version runs", func() string {
		if s.awaitJob(s.upload()) != "second version" {
			return "the first version has made the thumbnail"
		}
		return ""
	})
}

// awaitUnheldPhotos waits until every photo is published, except those that the gallery holds.
func (s *photoService) awaitUnheldPhotos() {
	s.t.Helper()
	for photo := range s.want {
		if _, isHeld := s.held.Load(photo); !isHeld {
			s.awaitStatus(photo, "published")
		}
	}
}

// checkPhotos waits until every photo is published, and checks that no job has failed or run twice.
func (s *photoService) checkPhotos() {
	s.t.Helper()
	for photo, thumbnail := range s.want {
		s.awaitStatus(photo, "published")
		s.awaitJob(photo)
		if got := s.gallery.thumbnails(photo); len(got) != 1 || got[0] != thumbnail {
			s.t.Errorf("photo %s was published as %.20q, want once as %.20q", photo, got, thumbnail)
		}
	}
}

// runThroughFaults takes the service from no worker through a rollout and the death of the fleet's
// leader, both while handlers are in the middle of a side effect.
func (s *photoService) runThroughFaults() {
	s.t.Helper()
	if n := s.launches(); n != 0 {
		s.t.Errorf("%d workers were launched without a job", n)
	}
	respond := s.holdPhotos(3)
	s.rollOut()

	// A worker does not wait for its lease to be replicated, so a job that is leased just before the kill may run twice.
	s.awaitUnheldPhotos()
	s.awaitReplicated()
	s.a.Kill()

	s.awaitJob(s.upload())
	respond()
	s.checkPhotos()
	s.a = s.up("a")
}

// TestDocs_commands runs the page's commands, including the rollback.
//
// Guarantee: applications.
func TestFleet_handlersSurviveARolloutAndAKilledNode(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	s := startPhotoService(t, newProcessFleet(t, nil, "--max-workers", "2"))
	s.runThroughFaults()
	s.awaitNoWorkers()
}

// The fleet serves a backlog after the command that "fleet explain" names, and only for one client
// and while that client has a token.
//
// Guarantee: credentials.
func TestFleet_handlersServeOnlyTheirClient(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	f := newProcessFleet(t, nil, "--max-workers", "1")
	first := f.submitThumbnail("web")
	explanation := f.awaitExplanation("cannot run 1 thumbnail job")
	hint := regexp.MustCompile(`'(workmanager program add [^']*--serves[^']*)'`).FindStringSubmatch(explanation)
	if hint == nil {
		t.Fatalf("fleet explain names no command:\n%s", explanation)
	}
	foreign := f.submitThumbnail("client")
	harness.WriteText(t, filepath.Join(f.dir, "app", "worker.py"), scriptReturning("os.environ['WORKMANAGER_TOKEN']"))
	f.operate(strings.NewReplacer("NAME", "app", "DIR", "app", "COMMAND", "python3 app/worker.py").Replace(hint[1]))
	credential := f.awaitJob(first)
	f.awaitExplanation("serves only the jobs of client web")
	for id, status := range map[string]int{first: http.StatusOK, foreign: http.StatusNotFound} {
		harness.Poll(t, harness.SyncTimeout, "the handlers see only the jobs of web", func() string { return f.b.Answers(credential, "GET", "/v1/jobs/"+id, status) })
	}

	// The job is submitted while the token is valid, and is due only after the revocation.
	f.operate("workmanager queue pause --kind thumbnail")
	second := f.submitThumbnail("web")
	tokenID := strings.Split(f.made.Tokens["web"], "_")[2]
	f.operate("workmanager token revoke --keys " + shellWord(f.keys) + " " + tokenID)
	for _, n := range []*harness.Node{f.a, f.b} {
		harness.Poll(t, harness.SyncTimeout, n.Name+" refuses the credential", func() string { return n.Answers(credential, "GET", "/v1/status", http.StatusUnauthorized) })
	}
	f.operate("workmanager queue resume --kind thumbnail")
	f.awaitExplanation("has no valid token")
	f.mustBeUntouched(second)

	f.awaitNoWorkers() // until its next poll, a worker's handlers keep the revoked credential
	f.createToken("client", "web")
	credential = f.awaitJob(second)
	if wrong := f.b.Answers(credential, "GET", "/v1/jobs/"+second, http.StatusOK); wrong != "" {
		t.Errorf("with the handlers' new credential: %s", wrong)
	}
	f.mustBeUntouched(foreign)
}

func TestFleet_versionThatNeverStartsFailsNoJob(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	const broken = "import missing_library\n"
	f := newProcessFleet(t, nil, "--max-workers", "3")
	f.deploy(t, broken)
	var backlog []string
	for range 30 { // enough for three workers, which then fail together
		backlog = append(backlog, f.submitThumbnail("web"))
	}
	explanation := f.awaitExplanation("app@1 is blocked")
	if !strings.Contains(explanation, "No module named 'missing_library'") {
		t.Errorf("fleet explain lacks the error:\n%s", explanation)
	}
	if text := f.awaitOutput("web", "failed to start", "job", "explain", backlog[0]); strings.Contains(text, "missing_library") {
		t.Errorf("a client sees the program's output:\n%s", text)
	}
	f.awaitNoWorkers()
	const stranded = "30 due jobs without a worker, and the fleet launches none because of a blocked version"
	for _, n := range []*harness.Node{f.a, f.b} {
		f.awaitWarning(n, "operator", stranded+", app@1 (")
		f.awaitWarning(n, "web", stranded+" (")
	}
	if text := f.operate("workmanager doctor -o table || true"); !strings.Contains(text, stranded) {
		t.Errorf("doctor lacks the blocked version:\n%s", text)
	}
	if n := f.launches(); n < 3 || n > 5 { // up to two may replace the first that fail
		t.Errorf("%d workers were launched, want 3 to 5", n)
	}
	for _, id := range backlog {
		f.mustBeUntouched(id)
	}

	f.deploy(t, scriptReturning("'corrected'"))
	for _, id := range backlog {
		f.awaitJob(id)
	}
}

func TestFleet_takesOnlyTheOverflowOfAnOutsideWorker(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	f := newProcessFleet(t, nil, "--max-workers", "1", "--drain-seconds", "30")
	f.deploy(t, scriptReturning("'done'"))
	outside := f.start("web", harness.Binary, "worker", "--name", "outside", "--handlers", "-j", "2", "--", "python3", "-B", "app/worker.py")
	outside.AwaitText("handlers are ready")
	start := time.Now()
	harness.PollSlowly(t, fleetTimeout, "the scheduler has seen a trickle of jobs", func() string {
		f.awaitJob(f.submitThumbnail("web"))
		if last := f.fleet(f.a).SeenAt; last == nil || last.Sub(start) < 5*time.Second {
			return fmt.Sprint("it last looked at ", last)
		}
		return ""
	})
	if n := f.launches(); n != 0 {
		t.Errorf("%d workers were launched for jobs that the outside worker finishes:\n%s", n, f.operate("workmanager fleet explain -o table"))
	}

	outside.Signal(syscall.SIGTERM)
	outside.MustSucceed()
	f.awaitJob(f.submitThumbnail("web")) // now only the fleet can run it
}
