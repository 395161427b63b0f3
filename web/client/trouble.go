package client

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"mime"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"workmanager/jobs"
)

// Trouble is an error caused by a node's URL, or by a proxy or server in front of the node.
type Trouble struct {
	Err  error
	Next string // hint for the user
}

// Error returns the cause.
func (t *Trouble) Error() string { return t.Err.Error() }

// Unwrap returns the cause.
func (t *Trouble) Unwrap() error { return t.Err }

// addHint adds a hint to an error from net/http, and removes the method and URL, which the caller
// already has and which may contain secrets.
func (c *Client) addHint(err error) error {
	u, ok := errors.AsType[*url.Error](err)
	if !ok {
		return err
	}
	at, perr := url.Parse(u.URL)
	if perr != nil {
		return u.Err
	}
	var authority x509.UnknownAuthorityError
	var name x509.HostnameError
	var invalid x509.CertificateInvalidError
	switch {
	case errors.As(u.Err, &authority):
		return &Trouble{u.Err, "pass --ca with the ca.crt that 'workmanager init' created for this pair; for a proxy or an --api-cert, pass its root, or no --ca if that is public"}
	case errors.As(u.Err, &name):
		return &Trouble{u.Err, "use a host name from the node's certificate, or add this name with 'workmanager init --out DIR --renew --node NAME=" + at.Hostname() + ",HOST', listing every existing HOST"}
	case errors.As(u.Err, &invalid) && invalid.Reason == x509.Expired:
		return c.validityTrouble(invalid.Cert, u.Err)
	case errors.Is(u.Err, http.ErrSchemeMismatch):
		return &Trouble{fmt.Errorf("the server does not use TLS: %w", u.Err), "use http://, or start the node with --keys"}
	}
	if proxy := c.describeProxy(at); proxy != "" {
		return &Trouble{fmt.Errorf("%s: %w", proxy, u.Err), c.proxyHint()}
	}
	if errors.Is(u.Err, io.EOF) || strings.Contains(u.Err.Error(), "malformed HTTP") {
		return &Trouble{u.Err, "check that a node is running there and that this is its --listen port; the --gossip port does not serve HTTP"}
	}
	return u.Err
}

// validityTrouble explains err, the rejection of a certificate outside its period of validity.
func (c *Client) validityTrouble(cert *x509.Certificate, err error) *Trouble {
	const foreign = "; a proxy's certificate or an --api-cert comes from its own authority"
	if time.Now().Before(cert.NotBefore) {
		err = fmt.Errorf("the certificate is not valid before %s: %w", cert.NotBefore.Format(time.RFC3339), err)
		return &Trouble{err, "check the clocks of this machine and of the one that issued the certificate"}
	}
	if ca := c.rootOf(cert); ca != nil && time.Now().After(ca.NotAfter) {
		err = fmt.Errorf("the CA certificate expired on %s: %w", ca.NotAfter.Format(time.DateOnly), err)
		return &Trouble{err, "create new keys with 'workmanager init', restart both nodes with them, and use the new ca.crt" + foreign}
	}

	err = fmt.Errorf("the certificate expired on %s ('workmanager init --renew' renews a node's): %w", cert.NotAfter.Format(time.DateOnly), err)
	return &Trouble{err, "run 'workmanager init --out DIR --renew' on the machine with ca.key, then copy node.crt and node.key to the node" + foreign}
}

// rootOf returns the trusted root that has issued an expired certificate, or nil. If both have expired, x509 reports only cert.
func (c *Client) rootOf(cert *x509.Certificate) *x509.Certificate {
	roots, err := c.roots()
	if err != nil {
		return nil
	}
	paths, err := cert.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: cert.NotAfter})
	if err != nil {
		return nil
	}
	return paths[0][len(paths[0])-1]
}

// describeProxy names the proxy for a URL and the responsible environment variable, or returns "".
func (c *Client) describeProxy(at *url.URL) string {
	proxy, err := http.ProxyFromEnvironment(&http.Request{URL: at})
	if err != nil || proxy == nil || len(c.proxiedHosts(http.ProxyFromEnvironment)) == 0 {
		return ""
	}
	setting := at.Scheme + "_proxy"
	if os.Getenv(strings.ToUpper(setting)) != "" {
		setting = strings.ToUpper(setting)
	}
	return fmt.Sprintf("the proxy %s://%s of %s", proxy.Scheme, proxy.Host, setting) // omits any password
}

// proxyHint returns a hint whose command adds the configured nodes to the hosts that already bypass the proxy.
func (c *Client) proxyHint() string {
	setting := "no_proxy"
	if os.Getenv("NO_PROXY") != "" { // net/http then ignores no_proxy
		setting = "NO_PROXY"
	}

	hosts := strings.Join(c.proxiedHosts(http.ProxyFromEnvironment), ",")
	if os.Getenv(setting) != "" {
		hosts = "$" + setting + "," + hosts
	}
	return fmt.Sprintf(`allow the node in the proxy, or bypass the proxy: export %s="%s"`, setting, hosts)
}

// requestURL returns the URL of a response's request, which a custom transport may omit.
func requestURL(resp *http.Response) *url.URL {
	if resp.Request == nil {
		return new(url.URL)
	}
	return resp.Request.URL
}

// notFromNode returns the error for a response from a server or proxy other than a node, and names the
// sender.
func (c *Client) notFromNode(resp *http.Response, e *jobs.Error) error {
	at := requestURL(resp)
	status := fmt.Sprintf("%d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	if proxy := c.describeProxy(at); proxy != "" {
		msg := fmt.Sprintf("%s answered %s instead of the node", proxy, status)
		if resp.StatusCode/100 == 4 {
			return fmt.Errorf("%w: %s: %w", ErrUnreachable, at.Host, &Trouble{errors.New(msg), c.proxyHint()})
		}
		e.Msg = msg // for example, the proxy cannot resolve or reach the node
		return &Trouble{e, "check that the node is running; " + c.proxyHint()}
	}
	server := resp.Header.Get("Server")
	if server == "" && resp.StatusCode != http.StatusRequestEntityTooLarge {
		return e
	}
	t := &Trouble{e, "check that server's configuration: it did not forward the request, or replaced the node's response"}
	e.Msg = fmt.Sprintf("%s answered %s instead of a workmanager node", cmp.Or(server, "a server in front of the node"), status)
	switch resp.StatusCode {
	case http.StatusRequestEntityTooLarge:
		t.Next = "raise that server's body limit (client_max_body_size in nginx); the node's own limit is --max-data-bytes"
	case http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		t.Next = "check that the node behind that server is running"
	case http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusNotImplemented:
		t.Next = "check that the URL points to a workmanager node"
	}
	return t
}

// errNotANode is the error for a 2xx response that lacks the content expected from a node.
var errNotANode = errors.New("the response is not from a workmanager node")

// rejectHTML returns an error if a response is an HTML page, such as a proxy's login form.
func (c *Client) rejectHTML(resp *http.Response) error {
	media, _, _ := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	if media != "text/html" {
		return nil
	}
	at := requestURL(resp)
	who := cmp.Or(c.describeProxy(at), resp.Header.Get("Server"), net.JoinHostPort(at.Hostname(), cmp.Or(at.Port(), at.Scheme)))
	return &Trouble{fmt.Errorf("%s answered with an HTML page instead of a workmanager node", who), "check that the URL points to a node, and that no proxy serves its own page there"}
}
