//go:build linux

package setup

import (
	"bytes"
	"cmp"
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

// awsCall is a recorded AWS API call.
type awsCall struct {
	action        string
	form          url.Values
	body          string
	authorization string
	script        bool // made by the AWS CLI rather than a node
}

// tags returns the tags that a launch assigns to one resource type.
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

// isWrite reports whether the call changes anything.
func (c awsCall) isWrite() bool {
	return c.form.Get("DryRun") != "true" && !strings.HasPrefix(c.action, "Describe") && !strings.HasPrefix(c.action, "Get") && !strings.HasPrefix(c.action, "List")
}

func writes(calls []awsCall) (out []string) {
	for _, c := range calls {
		if c.isWrite() {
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

// awsProxy sits in front of the account. It records each call, can reject a call, and can kill the
// calling script before the response arrives. It rewrites the public and private addresses of an
// instance to the same loopback address, so that nodes can listen there.
type awsProxy struct {
	aws     string // the account's address
	server  *httptest.Server
	network string // prefix of the instances' addresses

	mu      sync.Mutex // guards the rest
	calls   []awsCall
	refused map[string]string // action: code, or "code: message"
	group   int               // process group of the running script
	countTo int               // writes left until the script is killed; 0 means never
	cut     string
	cuts    map[string]int
	skipCut func(cuts map[string]int, c awsCall) bool // reports whether to skip this kill point
}

// publicAddress matches an instance's private address and the public address after it.
var publicAddress = regexp.MustCompile(`(?s)(<privateIpAddress>)([0-9.]+)(</privateIpAddress>.*?<ipAddress>)[0-9.]+`)

// networks counts the assigned address prefixes.
var networks atomic.Int64

func newAWSProxy(t *testing.T, aws string) *awsProxy {
	network := 1 + (int64(os.Getpid())*7+networks.Add(1))%250 // distinct from concurrent tests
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
	form, _ := url.ParseQuery(string(body)) // the account rejects a malformed request
	c := awsCall{action: form.Get("Action"), form: form, body: string(body), authorization: r.Header.Get("Authorization"), script: strings.Contains(r.UserAgent(), "aws-cli")}
	if _, action, ok := strings.Cut(r.Header.Get("X-Amz-Target"), "."); ok {
		c.action = action
	}
	p.mu.Lock()
	p.calls = append(p.calls, c)
	code := p.refused[c.action]
	if code == "" && c.isWrite() {
		code = p.refused[c.action+"/real"]
	}
	p.mu.Unlock()
	var answer []byte

	var status int
	switch {
	case code != "":
		code, message, _ := strings.Cut(code, ": ")
		message = cmp.Or(message, "refused by the test")
		status = http.StatusForbidden
		answer = fmt.Appendf(nil, `<?xml version="1.0"?><ErrorResponse><Error><Code>%s</Code><Message>%s</Message></Error></ErrorResponse>`, code, message)
		if strings.Contains(c.authorization, "/ec2/") {
			answer = fmt.Appendf(nil, `<?xml version="1.0"?><Response><Errors><Error><Code>%s</Code><Message>%s</Message></Error></Errors></Response>`, code, message)
		}
		if r.Header.Get("X-Amz-Target") != "" {
			answer = fmt.Appendf(nil, `{"__type":%q,"Message":%q}`, code, message)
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
		_ = res.Body.Close()
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		status = res.StatusCode
		answer = bytes.ReplaceAll(answer, []byte(">172.31."), []byte(p.network))
		instances := bytes.SplitAfter(answer, []byte("<instanceId>")) // a terminated instance has no public address
		for i := range instances {
			instances[i] = publicAddress.ReplaceAll(instances[i], []byte("$1$2$3$2"))
		}
		answer = bytes.Join(instances, nil)
		w.Header().Set("Content-Type", res.Header.Get("Content-Type"))
	}
	p.mu.Lock()
	killed := false
	if p.countTo > 0 && c.script && c.isWrite() && status == http.StatusOK && p.group > 0 && (p.skipCut == nil || !p.skipCut(p.cuts, c)) {
		if p.countTo--; p.countTo == 0 {
			killed, p.cut = true, c.action
			p.cuts[c.action]++
			_ = syscall.Kill(-p.group, syscall.SIGKILL) // before the script receives the response
		}
	}
	p.mu.Unlock()
	if killed {
		panic(http.ErrAbortHandler)
	}
	w.WriteHeader(status)
	_, _ = w.Write(answer) // the client may have disconnected
}

// setKillGroup sets the process group to kill.
func (p *awsProxy) setKillGroup(group int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.group = group
}

// cutAt kills the script at its n-th write.
func (p *awsProxy) cutAt(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.countTo, p.cut = n, ""
}

// wasCut returns the call at which the script was killed, or "".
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

func (p *awsProxy) callCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.calls)
}

// since returns the scripts' calls after the first n recorded calls.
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
