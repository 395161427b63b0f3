//go:build linux

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// djangoSite is a copy of the project in testdata/django_site, with a node of its own.
type djangoSite struct {
	t      *testing.T
	python string
	dir    string
	node   *harness.Node
	prefix string // of the command line of the tests' worker
}

func newDjangoSite(t *testing.T) djangoSite {
	t.Helper()
	return newDjangoSiteWith(t, "WORKMANAGER_E2E_DJANGO")
}

// newDjangoSiteWith uses the Python interpreter that an environment variable names.
func newDjangoSiteWith(t *testing.T, variable string) djangoSite {
	t.Helper()
	return newDjangoSiteAt(t, variable, harness.StartNode(t, t.TempDir(), nil, "--workers", "0"))
}

// newDjangoSiteAt is like newDjangoSiteWith for a node that is running.
func newDjangoSiteAt(t *testing.T, variable string, n *harness.Node) djangoSite {
	t.Helper()
	python := os.Getenv(variable)
	if python == "" {
		t.Skipf("set %s to a Python interpreter with its packages of .ci/tools", variable)
	}
	dir := t.TempDir()
	for _, source := range []string{"testdata/django_site", jobstest.Path("web/clients")} {
		if err := os.CopyFS(dir, os.DirFS(source)); err != nil {
			t.Fatal(err)
		}
	}
	return djangoSite{t: t, python: python, dir: dir, node: n}
}

// manage starts a management command. The shell splits args.
func (s djangoSite) manage(args string) *harness.Process {
	s.t.Helper()
	return s.manageUnder("", args)
}

// manageUnder is like manage, with a prefix before the command line.
func (s djangoSite) manageUnder(prefix, args string) *harness.Process {
	s.t.Helper()
	return harness.Launch(s.t, "manage.py "+args, "env", "-C", s.dir, "DJANGO_SETTINGS_MODULE=settings", "WORKMANAGER_NODE="+s.node.URL(""),
		"WORKER_PREFIX="+s.prefix, "sh", "-c", "exec "+prefix+" "+shellWord(s.python)+" -m django "+args)
}

// shell returns the output of a Python script, in which backend is the default task backend.
func (s djangoSite) shell(script string) string {
	s.t.Helper()
	p := s.manage("shell -v 0 -c " + shellWord("from django.tasks import default_task_backend as backend\n"+script))
	p.MustSucceed()
	return strings.TrimSpace(p.Out.String())
}

// readMail returns all that the site's file backend for mail has written.
func (s djangoSite) readMail() string {
	s.t.Helper()
	files, _ := filepath.Glob(filepath.Join(s.dir, "mail", "*")) // the pattern is valid
	var mail strings.Builder
	for _, file := range files {
		mail.WriteString(harness.ReadText(s.t, file))
	}
	return mail.String()
}

// workerPrefixes returns the prefix of a worker's command line for each route.
func workerPrefixes() map[string]string {
	return map[string]string{directly: "", throughWorker: shellWord(harness.Binary) + " worker --handlers -j 1 --"}
}

func TestDjango_followsDjangosDocumentation(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	testDjangoModule(t, "shop.tests")
}

func TestDjango_reportsAndIsolatesAttempts(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	testDjangoModule(t, "shop.test_worker")
}

// testDjangoModule runs a module of the site's tests on each version of Django and each route.
func testDjangoModule(t *testing.T, module string) {
	for version, variable := range map[string]string{"6": "WORKMANAGER_E2E_DJANGO", "5.2": "WORKMANAGER_E2E_DJANGO5"} {
		for route, prefix := range workerPrefixes() {
			t.Run(version+" "+route, func(t *testing.T) {
				if (version == "6") != (route == directly) { // the gate has each version and each route once
					tier.Soak(t)
				}
				t.Parallel()
				site := newDjangoSiteWith(t, variable)
				site.prefix = prefix
				tests := site.manage("test --noinput " + module)
				if code := tests.Wait(10 * time.Minute); code != 0 {
					t.Errorf("exit code %d:\n%s", code, harness.Tail(tests.Log.String(), 20_000))
				}
			})
		}
	}
}

func TestDjango_exampleOfTheManual(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	page := jobstest.Path("web/docs/django.md")
	// A project has these settings already.
	const projectSettings = `
INSTALLED_APPS = []
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}}
SECRET_KEY = "test"
EMAIL_BACKEND = "django.core.mail.backends.filebased.EmailBackend"
EMAIL_FILE_PATH = "mail"
`
	for route, prefix := range workerPrefixes() {
		t.Run(route, func(t *testing.T) {
			t.Parallel()
			site := newDjangoSite(t)
			files := sourceFiles(t, page)
			harness.WriteText(t, filepath.Join(site.dir, "settings.py"), projectSettings+files["settings.py"])
			harness.WriteText(t, filepath.Join(site.dir, "shop", "tasks.py"), files["tasks.py"])
			var worker *harness.Process
			for line := range strings.Lines(harness.ReadText(t, page)) {
				args, ok := strings.CutPrefix(strings.TrimSpace(line), "python manage.py ")
				if !ok {
					continue
				}
				if args, ok := strings.CutSuffix(args, " &"); ok {
					worker = site.manageUnder(prefix, args)
				} else {
					site.manage(args).MustSucceed()
				}
			}
			worker.AwaitText("total: 6")
			harness.Poll(t, harness.SyncTimeout, "the timeout is mailed", func() string {
				if mail := site.readMail(); !strings.Contains(mail, "timed out after 2 s") {
					return "the mail is: " + mail
				}
				return ""
			})

			// The night is too far away, so this submits the schedule's job.
			nightly := site.shell(`
import base64
(schedule,) = backend.client.schedules()
job = backend.client.wait(backend.client.submit(schedule["kind"], base64.b64decode(schedule["data"])))
last_step = backend.client.wait(backend.get_result(job["id"]).return_value)
print(schedule["kind"], schedule["priority"], schedule["retries"], backend.get_result(last_step["id"]).return_value)`)
			if want := "django.default 7 2 6"; nightly != want {
				t.Errorf("the kind, priority, retries and total of the schedule are %q, want %q", nightly, want)
			}
			worker.Signal(syscall.SIGTERM)
			worker.MustSucceed()
			if mail := site.readMail(); strings.Count(mail, "\nSubject: ") != 1 {
				t.Errorf("want one mail, got:\n%s", mail)
			}
		})
	}
}

func TestDjango_sharesJobsWithTheLastRelease(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	current := newDjangoSite(t)
	released := current
	released.dir = t.TempDir()
	commit := needCommit(t, lastRelease)
	for _, source := range []string{"node/tests/e2e/testdata/django_site", "web/clients"} { // that release's paths
		harness.OutputIn(t, jobstest.Path(), `git archive "$1" | tar -x -C "$2"`, commit+":"+source, released.dir)
	}
	for _, sites := range [][2]djangoSite{{released, current}, {current, released}} {
		producer, consumer := sites[0], sites[1]
		worker := consumer.manage("workmanager_worker")
		got := producer.shell(`
from shop.tasks import renamed
result = renamed.using(backend="retrying", priority=3).enqueue(21)
backend.client.wait(result.id)
print(renamed.get_result(result.id).return_value)`)
		if got != "42" {
			t.Errorf("the task returned %q, want 42", got)
		}
		worker.Signal(syscall.SIGTERM)
		worker.MustSucceed()
	}
}
