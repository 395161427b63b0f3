package client

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/web/api"
	"workmanager/web/client/workloop"
)

// Version is the number of the release that this package belongs to.
const Version = "0.21.0"

// Client calls one node or both nodes of a pair. Only URLs is required. A Client is
// safe for concurrent use; its fields must not change after the first call.
type Client struct {
	// URLs lists the nodes, and either node serves every request. It is required. "127.0.0.1:5000"
	// means http://127.0.0.1:5000. An element may hold several URLs, separated by commas or white
	// space.
	URLs []string

	// HTTP makes the requests. By default the Client uses its own connection pools, with a timeout
	// for the response header. Either way, a long poll times out 15 s after its wait.
	HTTP *http.Client

	// Token authenticates the client. It is never sent unencrypted, except to loopback. "@FILE" is
	// read from that file for each request. By default no token is sent.
	Token string

	// RenewToken is called when the nodes reject the token. It returns the current token, for
	// example by rereading a file. By default a rejection fails the call.
	RenewToken func() (string, error)

	// CAFile names the CA certificate that signed the nodes' certificates, and makes a URL without
	// a scheme mean https. By default the system's roots are used.
	CAFile string

	// CACopy is used as the content of CAFile when that file cannot be read. By default an
	// unreadable file is an error.
	CACopy []byte

	// Worker names the worker that uses this client. Token is then an enrolment token, which the
	// client exchanges for short-lived credentials as needed. By default Token is sent as it is.
	Worker string

	// Instance identifies the EC2 instance on which Worker runs, so that the nodes authenticate it
	// through EC2. By default a worker enrols with Token.
	Instance *api.EnrolInstanceRequest

	// Rounds is how many times each node is tried. It defaults to DefaultRounds, which is 5.
	Rounds int

	// AwayRounds, if greater than Rounds, replaces it while no node can be reached. It adds no
	// retries for an error response from a reachable node. By default Rounds applies throughout.
	AwayRounds int

	// WaitMin is the backoff after the first round, which doubles with each further round. It
	// defaults to 100 ms.
	WaitMin time.Duration

	// WaitMax is the longest backoff between rounds. It defaults to 5 s. A Retry-After header
	// overrides the backoff, and fails the call if it exceeds MaxRetryAfter.
	WaitMax time.Duration

	// Rand is the source of idempotency keys. It defaults to crypto/rand.
	Rand io.Reader

	// Headers returns headers to add to each program job; Task.Headers takes precedence. It gets
	// the context of the call, on the caller's goroutine, once per Submit or Batch. If it fails,
	// panics or returns too much, the job is submitted without its headers, and slog.Default gets
	// one warning. By default none are added.
	Headers func(context.Context) (map[string]string, error)

	once         sync.Once
	urls         []string // URLs, with one URL per element
	baseURLs     []*url.URL
	configErr    error
	shortHTTP    *http.Client // for immediate responses
	longPollHTTP *http.Client // for long polls and streams
	directHTTP   *http.Client // for probes and hash workers; it has no hangDetector

	lastGoodNode atomic.Pointer[url.URL]   // the node that responded last, or its peer if it was stale
	stayedAt     atomic.Pointer[time.Time] // when a stale node last had no healthy peer

	headerWarnings headerWarnings
	texts          textSender

	polls, reads, downloads requestPool // of jobs
	watcher                 watcher
	responses               atomic.Uint64 // counts the responses of nodes, without a proxy's gateway errors

	pair         pairState
	renewedToken atomic.Pointer[string] // the latest token from RenewToken or from Token's file
	renewMu      sync.Mutex             // held during RenewToken, so that an older token never replaces a newer one
	enrolment    enrolment

	handlerNodes *HandlerNodes // if not nil, supplies the nodes and the credential
}

// Retry limits.
const (
	DefaultRounds = 5
	MaxRetryAfter = time.Minute

	defaultWaitMin  = 100 * time.Millisecond
	defaultWaitMax  = 5 * time.Second
	dialTimeout     = 3 * time.Second
	responseTimeout = 15 * time.Second // from the end of a request to the header of its response
	tokenWait       = 2 * time.Second  // see awaitToken
	tokenInterval   = 100 * time.Millisecond
	maxBodyBytes    = 256 << 20 // size limit for a JSON response; the largest response to Pull is about 20 MB
)

// ErrUnreachable means that no node could be reached, or that none returned a complete
// response. A later retry may succeed.
var ErrUnreachable = workloop.ErrUnreachable

func (c *Client) init() {
	c.once.Do(func() {
		c.watcher.client = c
		c.configErr = c.readTokenFile()
		c.urls = workloop.SplitURLs(c.URLs)
		if len(c.urls) == 0 {
			c.configErr = errors.New("no node URL given")
		}
		for _, s := range c.urls {
			u, err := parseBase(s, c.CAFile != "")
			if err == nil && c.exposesSecret(u) {
				err = jobs.Invalid("flag", "node", "value_error.url", "%q is not encrypted; use https to protect the token", redactURL(s))
			}
			if err != nil {
				c.configErr = err
				return
			}
			c.baseURLs = append(c.baseURLs, u)
		}
		c.shortHTTP, c.directHTTP = c.HTTP, c.HTTP
		if c.HTTP == nil {
			roots, err := c.roots()
			if err != nil {
				c.configErr = err
			}
			c.shortHTTP, c.directHTTP = c.newHTTP(responseTimeout, roots), c.newHTTP(responseTimeout+jobs.MaxWait, roots)
		}
		c.shortHTTP, c.directHTTP = c.withIdleCloser(c.shortHTTP), c.withIdleCloser(c.directHTTP)
		c.shortHTTP, c.longPollHTTP = c.withHangDetector(c.shortHTTP), c.withHangDetector(c.directHTTP)
	})
}

// Check reports configuration errors, such as an invalid URL or an unreadable CAFile.
// It sends no request.
func (c *Client) Check() error {
	c.init()
	return c.configErr
}

// Close closes idle connections and stops any background enrolment.
func (c *Client) Close() {
	c.init()
	c.enrolment.close()
	if c.shortHTTP != nil { // nil after an invalid URL
		c.closeIdleConnections()
	}
}

func parseBase(s string, secure bool) (*url.URL, error) {
	full := s
	if !strings.Contains(s, "://") {
		full = "http://" + s
		if secure {
			full = "https://" + s
		}
	}
	u, err := url.Parse(full)
	valid, why := err == nil && u.Host != "" && (u.Scheme == "http" || u.Scheme == "https"), "example: http://127.0.0.1:5000"
	switch {
	case valid && full != s && strings.HasSuffix(u.Host, ":"): // a scheme with a single slash, as in http:/127.0.0.1:5000
		valid = false
	case valid && u.Port() != "":
		port, err := strconv.ParseUint(u.Port(), 10, 16)
		if valid = err == nil && port > 0; !valid {
			why = "the port must be from 1 to 65535"
		}
	}
	if !valid {
		return nil, jobs.Invalid("flag", "node", "value_error.url", "%q is not the URL of a node; %s", redactURL(s), why)
	}
	if u.Path == "" {
		u.Path = "/" // otherwise JoinPath returns a relative path
	}
	return u, nil
}

// roots returns the CA pool for the nodes' certificates, or nil for the system's.
func (c *Client) roots() (*x509.CertPool, error) {
	if c.CAFile == "" {
		return nil, nil
	}
	b, err := os.ReadFile(workloop.Unquote(c.CAFile))
	if err != nil && c.CACopy != nil {
		b, err = c.CACopy, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the CA certificate: %w", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(asciiText(b)) {
		return nil, fmt.Errorf("read the CA certificate: %s contains no certificate", c.CAFile)
	}
	return pool, nil
}

// token returns the current token.
func (c *Client) token() string {
	_ = c.readTokenFile() // init has checked the file; if it is being replaced now, keep the last token
	if t := c.renewedToken.Load(); t != nil {
		return *t
	}
	return trimToken(c.Token)
}

// asciiText returns the text of a file of ASCII characters in UTF-8, or in UTF-16 with a byte order mark.
func asciiText(b []byte) []byte {
	if bytes.HasPrefix(b, []byte("\xFF\xFE")) || bytes.HasPrefix(b, []byte("\xFE\xFF")) {
		return bytes.ReplaceAll(b[2:], []byte{0}, nil)
	}
	return bytes.TrimPrefix(b, []byte("\uFEFF"))
}

// trimToken removes what an editor or a shell may leave around a token: a byte order mark, white space and quotes.
func trimToken(s string) string { return workloop.Unquote(strings.TrimPrefix(s, "\uFEFF")) }

// readTokenFile updates the current token, if Token names a file.
func (c *Client) readTokenFile() error {
	path, ok := strings.CutPrefix(trimToken(c.Token), "@")
	if !ok {
		return nil
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("read the token: %w", err)
	}
	token := trimToken(string(asciiText(text)))
	if token == "" {
		return fmt.Errorf("read the token: %s is empty", path)
	}
	if strings.Contains(token, "\x00") {
		return fmt.Errorf("read the token: %s has zero bytes; save it as UTF-8", path)
	}
	c.renewedToken.Store(&token)
	return nil
}

// refreshToken calls RenewToken, if set, and reports whether the current token now differs from the refused one.
// It also reports true if a concurrent call has already renewed the token.
func (c *Client) refreshToken(refused string) bool {
	if c.RenewToken == nil {
		return false
	}
	c.renewMu.Lock()
	defer c.renewMu.Unlock()
	t, err := c.RenewToken()
	t = trimToken(t)
	if err == nil && t != "" { // an error or an empty token means that the file is being rewritten
		c.renewedToken.Store(&t)
	}
	return c.token() != refused
}

// awaitToken renews the token, and reports whether it now differs from the refused one. If
// AwayRounds is set it waits briefly for that, since the token file may be rewritten just after the
// old token was revoked.
func (c *Client) awaitToken(ctx context.Context, refused string) bool {
	for waited := time.Duration(0); !c.refreshToken(refused); waited += tokenInterval {
		if c.RenewToken == nil || c.AwayRounds == 0 || waited >= tokenWait || ctxtime.Sleep(ctx, tokenInterval) != nil {
			return false
		}
	}
	return true
}

func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return strings.EqualFold(host, "localhost") || ip != nil && ip.IsLoopback()
}

// proxiedHosts returns the hosts of the configured nodes for which proxyFor selects a proxy, or fails.
func (c *Client) proxiedHosts(proxyFor func(*http.Request) (*url.URL, error)) (hosts []string) {
	if c.handlerNodes != nil {
		c = c.handlerNodes.worker
	}

	for _, base := range c.baseURLs {
		if proxy, err := proxyFor(&http.Request{URL: base}); proxy != nil || err != nil {
			hosts = append(hosts, base.Hostname())
		}
	}
	return hosts
}

// newHTTP returns a client with its own connection pool. answer is the timeout for the header of a response.
func (c *Client) newHTTP(answer time.Duration, roots *x509.CertPool) *http.Client {
	t := http.DefaultTransport.(*http.Transport).Clone()
	if t.Proxy != nil && len(c.proxiedHosts(t.Proxy)) == 0 {
		t.Proxy = nil // also for a discovered node, whose address the user cannot know for no_proxy
	}
	t.DialContext = (&net.Dialer{Timeout: dialTimeout, KeepAlive: 15 * time.Second}).DialContext
	t.MaxIdleConnsPerHost = 64
	t.TLSClientConfig = &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}
	t.ResponseHeaderTimeout = answer
	t.DisableCompression = true // responses are hex and JSON from a nearby machine
	return &http.Client{Transport: t}
}

// newKey returns a new Idempotency-Key. It is a version 7 UUID, so that jobs submitted together
// are stored close together.
func (c *Client) newKey() (string, error) {
	src := c.Rand
	if src == nil {
		src = rand.Reader
	}
	id, err := jobs.NewID(time.Now(), src)
	if err != nil {
		return "", err
	}
	return id.String(), nil
}
