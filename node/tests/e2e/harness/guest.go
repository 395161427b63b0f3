//go:build linux

package harness

import (
	"encoding/base64"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
)

// Guests are the instances of an EC2 that has none: whatever it says was launched
// runs its user data here, as processes, in a group of its own. They use nothing
// but the API, so they run on a fake as well as on moto.
type Guests struct {
	t     *testing.T
	api   EC2API
	dir   string
	hurry float64 // times of a guest's timers are divided by it

	// deaf says of the n-th guest, from 0, that it never runs anything; nil: none.
	deaf func(n int) bool

	mu   sync.Mutex // guards list
	list []*Guest   // the first launched first
}

// Guest is one instance.
type Guest struct {
	ID, slot string
	Dir      string
	Deaf     atomic.Bool  // nothing runs on it, and it does not power itself off
	Pgid     atomic.Int64 // 0: it runs nothing
	metadata *httptest.Server
	notice   atomic.Pointer[string] // of Spot
	ended    bool                   // the API was told, or told it
}

// StartGuests looks for launches until the test ends, and then ends them all.
func StartGuests(t *testing.T, endpoint string, hurry float64, deaf func(n int) bool) *Guests {
	t.Helper()
	Need(t, false, "python3", "awk", "sha256sum")

	g := &Guests{t: t, api: EC2API{endpoint}, dir: t.TempDir(), hurry: hurry, deaf: deaf}
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		tick := time.NewTicker(300 * time.Millisecond)
		defer tick.Stop()
		for {
			if err := g.look(); err != nil {
				t.Logf("guests: %v", err)
			}
			select {
			case <-stop:
				return
			case <-tick.C:
			}
		}
	}()

	t.Cleanup(func() {
		close(stop)
		<-done
		for _, x := range g.All() {
			x.Kill()
			x.metadata.Close()
			if t.Failed() {
				t.Logf("log of guest %s in slot %s:\n%s\n%s", x.ID, x.slot, Tail(x.Read("calls"), 4000), Tail(x.Read("log"), 8000))
			}
		}
	})

	return g
}

// look does once what the machines of EC2 do all the time.
func (g *Guests) look() error {
	shown, err := g.api.instances()
	if err != nil {
		return err
	}

	for _, i := range shown {
		x := g.Of(i.ID)
		alive := i.State == "pending" || i.State == "running"
		switch {
		case x == nil && alive:
			if err := g.boot(i); err != nil {
				return err
			}
		case x == nil || x.ended:
		case !alive: // the machine is taken away under it
			x.Kill()
			x.ended = true
		case !x.Deaf.Load() && len(x.Processes()) == 0: // it has powered itself off
			if err := g.api.terminate(x.ID); err != nil {
				return err
			}
			x.ended = true
		}
	}
	return nil
}

// boot runs the user data of an instance as cloud-init does.
func (g *Guests) boot(i shownInstance) error {
	script, err := g.api.userData(i.ID)
	if err != nil {
		return err
	}
	x := &Guest{ID: i.ID, slot: i.tag("workmanager:slot"), Dir: filepath.Join(g.dir, i.ID)}
	x.metadata = httptest.NewServer(http.HandlerFunc(x.answer))
	g.mu.Lock()
	x.Deaf.Store(g.deaf != nil && g.deaf(len(g.list)))
	g.list = append(g.list, x)
	g.mu.Unlock()
	if x.Deaf.Load() {
		return os.MkdirAll(x.Dir, 0o755)
	}
	if err := os.MkdirAll(filepath.Join(x.Dir, "root"), 0o755); err != nil {
		return err
	}
	file := filepath.Join(x.Dir, "user-data")
	if err := WriteExecutable(file, script); err != nil {
		return err
	}
	log, err := os.OpenFile(filepath.Join(x.Dir, "log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	stubs := jobstest.Path("node/tests/e2e/testdata/guest")
	cmd := exec.Command(file)
	cmd.Dir = x.Dir
	cmd.Env = []string{
		"PATH=" + stubs + ":" + os.Getenv("PATH"), "HOME=" + x.Dir, "GUEST_DIR=" + x.Dir, "GUEST_HURRY=" + strconv.FormatFloat(g.hurry, 'g', -1, 64),
		"WORKMANAGER_PREFIX=" + filepath.Join(x.Dir, "root"), "WORKMANAGER_PAUSE=0.5", "AWS_EC2_METADATA_SERVICE_ENDPOINT=" + x.metadata.URL,
	}
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := StartHere(cmd); err != nil {
		return err
	}
	x.Pgid.Store(int64(cmd.Process.Pid))

	// The process is never reaped, so no other group can get the ID that Kill signals.
	return cmd.Process.Release()
}

// answer is the instance metadata service of one guest.
func (x *Guest) answer(w http.ResponseWriter, r *http.Request) {
	say := func(text string) { _, _ = io.WriteString(w, text) }
	switch notice := x.notice.Load(); {
	case r.Method == http.MethodPut && r.URL.Path == "/latest/api/token":
		w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "21600")
		say("token of " + x.ID)
	case r.Header.Get("X-Aws-Ec2-Metadata-Token") != "token of "+x.ID:
		http.Error(w, "no token", http.StatusUnauthorized)
	case r.URL.Path == "/latest/meta-data/instance-id":
		say(x.ID)
	case r.URL.Path == "/latest/meta-data/tags/instance/workmanager:slot":
		say(x.slot)
	case r.URL.Path == "/latest/meta-data/spot/instance-action" && notice != nil:
		say(*notice)
	default:
		http.NotFound(w, r)
	}
}

// Interrupt gives a guest the notice that it will be taken away.
func (x *Guest) Interrupt() {
	text := fmt.Sprintf(`{"action":"terminate","time":%q}`, time.Now().Add(2*time.Minute).UTC().Format(time.RFC3339))
	x.notice.Store(&text)
}

// Kill ends all that runs on a guest, as when its machine fails.
func (x *Guest) Kill() {
	if len(x.Processes()) > 0 {
		_ = syscall.Kill(-int(x.Pgid.Load()), syscall.SIGKILL) // they may have ended
	}
}

// Processes returns the commands that run on a guest; those that have ended and
// that nobody has waited for are none.
func (x *Guest) Processes() []string {
	group := strconv.FormatInt(x.Pgid.Load(), 10)
	if group == "0" {
		return nil
	}

	entries, err := os.ReadDir("/proc")
	if err != nil {
		return []string{err.Error()}
	}

	var out []string
	for _, e := range entries {
		if _, err := strconv.Atoi(e.Name()); err != nil {
			continue
		}
		stat, err := os.ReadFile("/proc/" + e.Name() + "/stat")
		if err != nil {
			continue // it has ended meanwhile
		}

		name, rest, _ := strings.Cut(string(stat), ") ")
		if f := strings.Fields(rest); len(f) > 2 && f[2] == group && f[0] != "Z" && f[0] != "X" {
			out = append(out, name+")")
		}
	}
	return out
}

// Read returns a file of a guest, "" if there is none.
func (x *Guest) Read(name string) string {
	b, err := os.ReadFile(filepath.Join(x.Dir, name))
	if err != nil {
		return ""
	}
	return string(b)
}

// All returns every guest that was launched.
func (g *Guests) All() []*Guest {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.list)
}

// Of returns the guest with the given instance ID.
func (g *Guests) Of(id string) *Guest {
	for _, x := range g.All() {
		if x.ID == id {
			return x
		}
	}
	return nil
}

// Gone says what is left of them, "" if nothing is.
func (g *Guests) Gone() string {
	shown, err := g.api.instances()
	if err != nil {
		return err.Error()
	}

	var left []string
	for _, i := range shown {
		if i.State != "terminated" {
			left = append(left, i.ID+" is "+i.State)
		}
	}
	for _, x := range g.All() {
		for _, p := range x.Processes() {
			left = append(left, x.ID+" runs "+p)
		}
	}

	return strings.Join(left, ", ")
}

// EC2API asks EC2 as its clients do, but for the signature.
type EC2API struct{ Endpoint string }

type shownInstance struct {
	ID    string `xml:"instanceId"`
	State string `xml:"instanceState>name"`
	Tags  []struct {
		Key   string `xml:"key"`
		Value string `xml:"value"`
	} `xml:"tagSet>item"`
}

func (i shownInstance) tag(key string) string {
	for _, t := range i.Tags {
		if t.Key == key {
			return t.Value
		}
	}
	return ""
}

// Call sends one request and decodes the response into out.
func (a EC2API) Call(action string, form url.Values, out any) error {
	form.Set("Action", action)
	form.Set("Version", "2016-11-15")
	req, err := http.NewRequest(http.MethodPost, a.Endpoint, strings.NewReader(form.Encode()))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	req.Header.Set("Authorization", "AWS4-HMAC-SHA256 Credential=test/20261126/us-east-1/ec2/aws4_request, SignedHeaders=host, Signature=0")

	c := http.Client{Timeout: 2 * time.Minute} // moto loads much at its first calls
	resp, err := c.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	b, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s, %v: %.500s", action, resp.Status, err, b)
	}
	if err := xml.Unmarshal(b, out); err != nil {
		return fmt.Errorf("%s: %w: %.500s", action, err, b)
	}
	return nil
}

// instances returns every worker's instance, those that ended lately among them.
func (a EC2API) instances() ([]shownInstance, error) {
	var all []shownInstance
	form := url.Values{"Filter.1.Name": {"tag-key"}, "Filter.1.Value.1": {"workmanager:slot"}}
	for {
		var page struct {
			Instances []shownInstance `xml:"reservationSet>item>instancesSet>item"`
			Next      string          `xml:"nextToken"`
		}
		if err := a.Call("DescribeInstances", form, &page); err != nil {
			return nil, err
		}

		all = append(all, page.Instances...)
		if page.Next == "" {
			return all, nil
		}
		form.Set("NextToken", page.Next)
	}
}

func (a EC2API) userData(id string) ([]byte, error) {
	var out struct {
		Text string `xml:"userData>value"`
	}
	if err := a.Call("DescribeInstanceAttribute", url.Values{"InstanceId": {id}, "Attribute": {"userData"}}, &out); err != nil {
		return nil, err
	}
	return base64.StdEncoding.DecodeString(out.Text)
}

func (a EC2API) terminate(id string) error {
	var out struct{}
	return a.Call("TerminateInstances", url.Values{"InstanceId.1": {id}}, &out)
}
