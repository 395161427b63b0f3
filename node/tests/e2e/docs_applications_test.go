//go:build linux

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// gallery is the API that the application of applications.md calls. It answers 429 to the first
// three requests for a photo, which is more than the default retries. It ignores idempotency keys,
// so that a repeated side effect shows.
type gallery struct {
	mu        sync.Mutex // guards the maps
	requests  map[string]int
	published map[string][]string // the thumbnails, by photo

	hold sync.RWMutex // locked to delay the responses to accepted photos
}

func (g *gallery) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	photo := strings.TrimPrefix(r.URL.Path, "/")
	thumbnail, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	if !g.accept(photo, string(thumbnail)) {
		w.Header().Set("Retry-After", "1")
		w.WriteHeader(http.StatusTooManyRequests)
		return
	}
	g.hold.RLock()
	defer g.hold.RUnlock()
	w.WriteHeader(http.StatusCreated)
}

func (g *gallery) accept(photo, thumbnail string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.requests[photo]++
	if g.requests[photo] <= 3 {
		return false
	}
	g.published[photo] = append(g.published[photo], thumbnail)
	return true
}

func (g *gallery) thumbnails(photo string) []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.published[photo]
}

// awaitPublished waits until the gallery has accepted n photos.
func (g *gallery) awaitPublished(t *testing.T, n int) {
	t.Helper()
	harness.Poll(t, harness.SyncTimeout, fmt.Sprintf("the gallery has %d photos", n), func() string {
		g.mu.Lock()
		defer g.mu.Unlock()
		if len(g.published) < n {
			return fmt.Sprintf("it has %d", len(g.published))
		}
		return ""
	})
}

// The test runs the page's code, with other ports and with timeouts that suit a busy machine. While
// photos are being published, it kills a node, replaces the worker and restarts the web server.
// TestDocs_commands runs the page's commands.
//
// Guarantee: applications.
func TestDocs_applicationSurvivesANodeAndADeployment(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "python3")
	p := newPair(t, "--workers", "0")
	g := &gallery{requests: map[string]int{}, published: map[string][]string{}}
	galleryServer := httptest.NewServer(g)
	t.Cleanup(galleryServer.Close)
	site := &harness.Node{Addr: jobstest.ReserveAddr(t), HTTP: &http.Client{}}

	dir := t.TempDir()
	_, port, _ := strings.Cut(site.Addr, ":")
	adapt := strings.NewReplacer("8000", port, "http://127.0.0.1:8001", galleryServer.URL, "timeout=20", "timeout=600", "timeout=25", "timeout=600")
	for name, source := range sourceFiles(t, applicationsPage) {
		harness.WriteText(t, filepath.Join(dir, name), adapt.Replace(source))
	}
	harness.WriteText(t, filepath.Join(dir, "workmanager.py"), string(p.a.Must(http.StatusOK, "GET", "/clients/workmanager.py", nil).Body))
	python := func(args ...string) *harness.Process {
		return harness.LaunchBy(t, func(cmd *exec.Cmd) error {
			cmd.Dir = dir
			cmd.Env = append(cmd.Env, p.nodeVariable())
			return harness.StartHere(cmd)
		}, strings.Join(args, " "), append([]string{"python3"}, args...)...)
	}
	awaitStatus := func(photo, want string) {
		t.Helper()
		harness.Poll(t, harness.SyncTimeout, "the user sees "+want, func() string {
			if r, err := site.Ask("GET", "/photos/"+photo, nil); err != nil || string(r.Body) != want+"\n" {
				return fmt.Sprint(r, err)
			}
			return ""
		})
	}
	upload := func(image string) string {
		return strings.TrimSpace(string(site.Must(http.StatusAccepted, "POST", "/photos", strings.NewReader(image)).Body))
	}
	want := map[string]string{} // the thumbnails, by photo
	uploadPhotos := func(n int) {
		for range n {
			pixel := fmt.Sprintf("%03d", len(want))
			want[upload("P6 640 480 255\n"+strings.Repeat(pixel, 640*480))] = "P6 64 48 255\n" + strings.Repeat(pixel, 64*48)
		}
	}

	site.Process = python("app.py")
	python("worker.py", "thumbnail")
	old := python("worker.py", "publish")
	awaitStatus("none", "no such photo")
	p.a.Must(http.StatusOK, "PUT", "/v1/kinds/publish/limit", strings.NewReader(`{"concurrency": 3, "rate": "20/1s"}`), "Content-Type", "application/json")
	awaitStatus(upload("not an image"), "thumbnail failed: this is not a PPM image")

	// Three photos have reached the gallery, and their handlers wait for its response.
	g.hold.Lock()
	respond := sync.OnceFunc(g.hold.Unlock)
	defer respond()
	uploadPhotos(6)
	g.awaitPublished(t, 3)
	p.awaitRedundant()
	p.a.Kill()
	uploadPhotos(3)

	python("worker.py", "publish")
	old.Signal(syscall.SIGTERM)
	old.AwaitText("for 3 running jobs")
	site.Kill()
	respond()
	old.MustSucceed()
	g.awaitPublished(t, len(want))

	site.Process = python("app.py")
	for photo, thumbnail := range want {
		awaitStatus(photo, "published")
		if got := g.thumbnails(photo); len(got) != 1 || got[0] != thumbnail {
			t.Errorf("photo %s was published as %.20q, want once as %.20q", photo, got, thumbnail)
		}
	}
	awaitStatus(upload("P6 2 2 255\n"), "thumbnail failed: the image is incomplete")
}

// The page's long job is interrupted by a deploy and by a kill, each in the middle of a batch. A third
// attempt freezes after it has read the cursor, and continues once a fourth has finished the job.
//
// Guarantee: applications.
func TestDocs_interruptedLongJobProcessesEachRowOnce(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	harness.Need(t, false, "python3")
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	dir := t.TempDir()
	harness.WriteText(t, filepath.Join(dir, "bonus.py"), sourceFiles(t, applicationsPage)["bonus.py"])

	query := func(sql string) string {
		const script = `import sqlite3, sys; print(*sqlite3.connect("shop.db").execute(sys.argv[1]))`
		return harness.OutputIn(t, dir, `python3 -c "$1" "$2"`, script, sql)
	}
	checkPoints := func(when string, want ...string) {
		t.Helper()
		got := query("SELECT points, count(*) FROM accounts GROUP BY points ORDER BY points")
		if !slices.Contains(want, got) {
			t.Fatalf("%s, the (points, accounts) are %s, want one of %q", when, got, want)
		}
	}
	startWorker := func(name string, argv []string) *harness.Process {
		return harness.LaunchBy(t, func(cmd *exec.Cmd) error {
			cmd.Dir = dir
			cmd.Env = append(cmd.Env, "WORKMANAGER_NODE="+n.URL(""), "PYTHONPATH="+jobstest.Path("web/clients"))
			return harness.StartHere(cmd)
		}, name, argv...)
	}

	query(`CREATE TABLE accounts AS WITH ids(id) AS (SELECT 1 UNION SELECT id + 1 FROM ids WHERE id < 950) SELECT id, 0 AS points FROM ids`)
	id := n.SubmitWith("bonus", "retries=0", "")

	// The process may exit before the cancelled handler has committed its second batch.
	startWorker("deployed", pythonCommand("client_bonus.py", "deploy")).MustSucceed()
	checkPoints("after the deploy", "(0, 850) (10, 100)", "(0, 750) (10, 200)")

	startWorker("killed", pythonCommand("client_bonus.py", "kill")).Wait(harness.SyncTimeout)
	checkPoints("after the kill", "(0, 750) (10, 200)", "(0, 650) (10, 300)")

	frozen := startWorker("frozen", pythonCommand("client_bonus.py", "freeze"))
	frozen.AwaitText("freezing")
	startWorker("last", []string{"python3", "-B", "bonus.py"})
	n.AwaitOutput(id, "")
	checkPoints("after the job", "(10, 950)")

	frozen.Signal(syscall.SIGCONT)
	frozen.AwaitText("the old attempt has returned")
	checkPoints("after the old attempt", "(10, 950)")
}
