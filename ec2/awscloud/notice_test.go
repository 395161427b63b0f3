package awscloud

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs/jobstest"

	"github.com/aws/aws-sdk-go-v2/feature/ec2/imds"
)

// metadata is a fake instance metadata service, of the version that wants a
// token. Its notice is "" while there is none.
type metadata struct {
	*httptest.Server
	notice atomic.Pointer[string]
	tag    atomic.Pointer[string] // of the slot; nil: none
	asked  atomic.Int64
	broken atomic.Bool
}

func newMetadata(t *testing.T) *metadata {
	m := &metadata{}
	m.say("")
	m.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case m.broken.Load():
			http.Error(w, "broken", http.StatusInternalServerError)
		case r.Method == http.MethodPut && r.URL.Path == "/latest/api/token":
			w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "21600")
			_, _ = w.Write([]byte("a token"))
		case r.Header.Get("X-Aws-Ec2-Metadata-Token") != "a token":
			http.Error(w, "no token", http.StatusUnauthorized)
		case r.URL.Path == "/latest/meta-data/instance-id":
			_, _ = w.Write([]byte("i-0123456789abcdef0"))
		case r.URL.Path == "/latest/meta-data/tags/instance/workmanager:slot" && m.tag.Load() != nil:
			_, _ = w.Write([]byte(*m.tag.Load()))
		case r.URL.Path == "/latest/meta-data/spot/instance-action" && *m.notice.Load() != "":
			m.asked.Add(1)
			_, _ = w.Write([]byte(*m.notice.Load()))
		default:
			m.asked.Add(1)
			http.NotFound(w, r)
		}
	}))
	t.Cleanup(m.Close)
	askAt(t, m.URL)
	return m
}

// askAt has Notices use that service, whatever the environment says.
func askAt(t *testing.T, url string) {
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", url)
	t.Setenv("AWS_EC2_METADATA_DISABLED", "")
}

func (m *metadata) say(notice string) { m.notice.Store(&notice) }

func TestNotices(t *testing.T) {
	m := newMetadata(t)
	n := NewNotices(5 * time.Millisecond)
	// On a busy machine, any one request may time out.
	jobstest.Eventually(t, "the service is available", func() bool { return n.Available(t.Context()) })
	jobstest.Eventually(t, "the service reports no notice", func() bool {
		i, err := n.Notice(t.Context())
		return err == nil && i.Action == ""
	})
	type answer struct {
		Interruption
		err error
	}
	waited := make(chan answer, 1)
	go func() {
		i, err := n.Wait(t.Context())
		waited <- answer{i, err}
	}()
	until := func(asked int64) {
		t.Helper()
		jobstest.Await(t, m.asked.Load, func(n int64) bool { return n >= asked })
	}
	until(4)
	m.broken.Store(true) // no notice
	select {
	case i := <-waited:
		t.Errorf("Wait() = %+v without a notice", i)
	default:
	}
	m.broken.Store(false)
	m.say("no JSON")
	until(m.asked.Load() + 3)
	m.say(`{"action":"terminate","time":"2026-11-26T08:22:00Z"}`)
	if i := <-waited; i.err != nil || i.Action != "terminate" || !i.Time.Equal(time.Date(2026, 11, 26, 8, 22, 0, 0, time.UTC)) {
		t.Errorf("Wait() = %+v", i)
	}
}

func TestNotices_without_a_service(t *testing.T) {
	silent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	defer silent.Close()
	for name, url := range map[string]string{"nobody": "http://" + jobstest.ReserveAddr(t), "silence": silent.URL} {
		t.Run(name, func(t *testing.T) {
			askAt(t, url)
			n := NewNotices(5 * time.Millisecond)
			if n.Available(t.Context()) {
				t.Error("Available() = true")
			}
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			if _, err := n.Wait(ctx); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("Wait() = %v, want the end of its context", err)
			}
		})
	}
}

// silentService is an HTTP client whose requests get no response.
type silentService struct{}

func (silentService) Do(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func TestNotices_silentServiceIsUnavailableAfterOneSecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := NewNotices(0)
		n.client = imds.New(imds.Options{HTTPClient: silentService{}, Endpoint: "http://metadata.invalid", ClientEnableState: imds.ClientEnabled})
		begin := time.Now()
		if ok := n.Available(t.Context()); ok || time.Since(begin) != time.Second {
			t.Errorf("Available() = %t after %v, want false after 1s", ok, time.Since(begin))
		}
	})
}

func TestNotices_identity(t *testing.T) {
	m := newMetadata(t)
	n := NewNotices(0)
	if id, slot, err := n.Identity(t.Context()); id != "i-0123456789abcdef0" || slot != -1 || err != nil {
		t.Errorf("Identity() without tags = %s, %d, %v", id, slot, err)
	}
	for text, want := range map[string]int{"3": 3, "0\n": 0, "17": 17} {
		m.tag.Store(&text)
		if id, slot, err := n.Identity(t.Context()); id != "i-0123456789abcdef0" || slot != want || err != nil {
			t.Errorf("Identity() with tag %q = %s, %d, %v", text, id, slot, err)
		}
	}
	for _, text := range []string{"x", "-1", ""} {
		m.tag.Store(&text)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		if id, slot, err := n.Identity(ctx); err == nil {
			t.Errorf("Identity() with tag %q = %s, %d", text, id, slot)
		}
		cancel()
	}
	m.tag.Store(nil)
	m.broken.Store(true)
	time.AfterFunc(100*time.Millisecond, func() { m.broken.Store(false) })
	if id, _, err := n.Identity(t.Context()); id == "" || err != nil {
		t.Errorf("Identity() of a service that comes late = %s, %v", id, err)
	}
}

// TestNotices_off sends nothing, and returns why instead of retrying for ever.
func TestNotices_off(t *testing.T) {
	var asked atomic.Int64
	s := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { asked.Add(1) }))
	defer s.Close()
	askAt(t, s.URL)
	for _, v := range []string{"true", "TRUE"} {
		t.Setenv("AWS_EC2_METADATA_DISABLED", v)
		n := NewNotices(0)
		if n.Available(t.Context()) {
			t.Errorf("%s: Available() = true", v)
		}
		if _, err := n.Wait(t.Context()); !errors.Is(err, errMetadataDisabled) {
			t.Errorf("%s: Wait() = %v", v, err)
		}
		if _, _, err := n.Identity(t.Context()); !errors.Is(err, errMetadataDisabled) {
			t.Errorf("%s: Identity() = %v", v, err)
		}
	}
	if asked.Load() != 0 {
		t.Errorf("asked %d times", asked.Load())
	}
}

// TestMetadataState lets the SDK get a region and a role where there may be one.
func TestMetadataState(t *testing.T) {
	for _, row := range []struct {
		vendor, bios, endpoint string
		asks                   bool
	}{
		{"Amazon EC2", "1.0", "", true},
		{"Xen", "4.11.amazon", "", true},
		{"", "", "http://127.0.0.1:1338", true},
		{"", "", "", false},
		{"QEMU", "1.16.2", "", false},
		{"Xen", "4.11", "", false},
		{"Amazon", "", "", false},
	} {
		if got := metadataState(row.vendor, row.bios, row.endpoint) != imds.ClientDisabled; got != row.asks {
			t.Errorf("%+v: asks = %v", row, got)
		}
	}
	file := filepath.Join(t.TempDir(), "sys_vendor")
	if got := readFirmware(file); got != "" {
		t.Errorf("firmware() without a file = %q", got)
	}
	if err := os.WriteFile(file, []byte("Amazon EC2\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := readFirmware(file); got != ec2Vendor {
		t.Errorf("firmware() = %q", got)
	}
}
