package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
)

// awsCall is one call of AWS.
type awsCall struct {
	action        string
	form          url.Values
	body          string
	authorization string
	script        bool // of the AWS CLI, not of a node
}

// tags are those that a launch gives to one kind of thing.
func (c awsCall) tags(kind string) map[string]string {
	out := map[string]string{}
	for i := 1; c.form.Has(fmt.Sprintf("TagSpecification.%d.ResourceType", i)); i++ {
		at := fmt.Sprintf("TagSpecification.%d.", i)
		if c.form.Get(at+"ResourceType") != kind {
			continue
		}
		for n := 1; c.form.Has(fmt.Sprintf("%sTag.%d.Key", at, n)); n++ {
			out[c.form.Get(fmt.Sprintf("%sTag.%d.Key", at, n))] = c.form.Get(fmt.Sprintf("%sTag.%d.Value", at, n))
		}
	}
	return out
}

// changes reports whether the call changes anything.
func (c awsCall) changes() bool {
	return c.form.Get("DryRun") != "true" && !strings.HasPrefix(c.action, "Describe") && !strings.HasPrefix(c.action, "Get") && !strings.HasPrefix(c.action, "List")
}

func writes(calls []awsCall) (out []string) {
	for _, c := range calls {
		if c.changes() {
			out = append(out, c.action)
		}
	}
	return out
}

func actions(calls []awsCall) (out []string) {
	for _, c := range calls {
		out = append(out, c.action)
	}
	return out
}

func callsOf(calls []awsCall, action string) (out []awsCall) {
	for _, c := range calls {
		if c.action == action && c.form.Get("DryRun") != "true" {
			out = append(out, c)
		}
	}
	return out
}

// awsProxy stands before the account. It hears each call, can refuse one, and can kill
// the script that made one before it hears the answer. Addresses of instances become ones of loopback, inside and
// outside the same, so that nodes can listen and be reached there.
type awsProxy struct {
	aws     string // its address
	server  *httptest.Server
	network string // of the addresses of instances

	mu       sync.Mutex // guards the rest
	calls    []awsCall
	refused  map[string]string // action: code
	group    int               // of the script that runs
	countTo  int               // calls that change something, until the cut; 0: none
	cut      string
	cuts     map[string]int
	passOver func(cuts map[string]int, c awsCall) bool // not to be cut at
}

// publicAddress is that of an instance, behind its private one.
var publicAddress = regexp.MustCompile(`(?s)(<privateIpAddress>)([0-9.]+)(</privateIpAddress>.*?<ipAddress>)[0-9.]+`)

// networks counts those that were given out.
var networks atomic.Int64

func newAWSProxy(t *testing.T, aws string) *awsProxy {
	network := 1 + (int64(os.Getpid())*7+networks.Add(1))%250 // other tests have other ones
	p := &awsProxy{aws: aws, network: fmt.Sprintf(">127.%d.", network), cuts: map[string]int{}}
	p.server = httptest.NewServer(http.HandlerFunc(p.serve))
	t.Cleanup(p.server.Close)
	return p
}

func (p *awsProxy) serve(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // the script was killed
	}
	form, _ := url.ParseQuery(string(body)) // the account tells what is wrong
	c := awsCall{action: form.Get("Action"), form: form, body: string(body), authorization: r.Header.Get("Authorization"), script: strings.Contains(r.UserAgent(), "aws-cli")}
	if _, action, ok := strings.Cut(r.Header.Get("X-Amz-Target"), "."); ok {
		c.action = action
	}
	p.mu.Lock()
	p.calls = append(p.calls, c)
	code := p.refused[c.action]
	if code == "" && c.changes() {
		code = p.refused[c.action+"/real"]
	}
	p.mu.Unlock()
	var answer []byte

	var status int
	switch {
	case code != "":
		status = http.StatusForbidden
		answer = fmt.Appendf(nil, `<?xml version="1.0"?><ErrorResponse><Error><Code>%s</Code><Message>refused by the test</Message></Error></ErrorResponse>`, code)
		if strings.Contains(c.authorization, "/ec2/") {
			answer = fmt.Appendf(nil, `<?xml version="1.0"?><Response><Errors><Error><Code>%s</Code><Message>refused by the test</Message></Error></Errors></Response>`, code)
		}
	default:
		req, err := http.NewRequest(r.Method, "http://"+p.aws+r.URL.RequestURI(), bytes.NewReader(body))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		req.Header = r.Header.Clone()
		req.Header.Del("Accept-Encoding")
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		answer, err = io.ReadAll(res.Body)
		_ = res.Body.Close() // it was read to its end
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		status = res.StatusCode
		answer = bytes.ReplaceAll(answer, []byte(">172.31."), []byte(p.network))
		instances := bytes.SplitAfter(answer, []byte("<instanceId>")) // one that has ended has no public address
		for i := range instances {
			instances[i] = publicAddress.ReplaceAll(instances[i], []byte("$1$2$3$2"))
		}
		answer = bytes.Join(instances, nil)
		w.Header().Set("Content-Type", res.Header.Get("Content-Type"))
	}
	p.mu.Lock()
	killed := false
	if p.countTo > 0 && c.script && c.changes() && status == http.StatusOK && p.group > 0 && (p.passOver == nil || !p.passOver(p.cuts, c)) {
		if p.countTo--; p.countTo == 0 {
			killed, p.cut = true, c.action
			p.cuts[c.action]++
			_ = syscall.Kill(-p.group, syscall.SIGKILL) // it has not heard the answer
		}
	}
	p.mu.Unlock()
	if killed {
		panic(http.ErrAbortHandler)
	}
	w.WriteHeader(status)
	_, _ = w.Write(answer) // a client that has gone does not want it
}

// aim tells which group of processes a cut kills.
func (p *awsProxy) aim(group int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.group = group
}

// cutAt kills the script at its n-th call that changes something.
func (p *awsProxy) cutAt(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.countTo, p.cut = n, ""
}

// wasCut returns the call that the script was killed at, "" if it was not.
func (p *awsProxy) wasCut() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.countTo = 0
	return p.cut
}

func (p *awsProxy) refuse(codes map[string]string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refused = codes
}

func (p *awsProxy) heard() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.calls)
}

// since returns the calls of scripts since so many were heard.
func (p *awsProxy) since(n int) (out []awsCall) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.calls[n:] {
		if c.script {
			out = append(out, c)
		}
	}
	return out
}
