package service

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/web/api"
)

// statusLive is the health check for a container image without a shell or curl. It has no access to the node's settings,
// so it detects whether the node uses TLS, and sends no credentials.
func statusLive(c *cli.Context, ui *term.Terminal) error {
	nodes := term.Nodes(c)
	if len(nodes) != 1 || term.IsPrivateNodeSelected(c) || c.Bool("check") {
		return term.Usagef("--live needs the URL of one node in --node, and cannot be used with --check")
	}
	base := nodes[0]
	if !strings.Contains(base, "://") {
		base = "http://" + base
	}
	u, err := url.Parse(base)
	if err != nil {
		return term.Usagef("invalid --node; example: %s", term.DefaultNode)
	}
	u.User = nil
	u = u.JoinPath("healthz")

	ctx, cancel := context.WithTimeout(c.Context, checkTimeout)
	defer cancel()
	code, body, err := getUnverified(ctx, u)
	if code == http.StatusBadRequest && u.Scheme == "http" { // a TLS server responds to plain HTTP with 400
		u.Scheme = "https"
		code, body, err = getUnverified(ctx, u)
	}
	if err != nil {
		return err
	}
	if code != http.StatusOK {
		return fmt.Errorf("%s: status %d: %s", u, code, display.Printable(strings.TrimSpace(body)))
	}
	if f := term.FormatOrTable(c); f != term.FormatTable {
		return term.PrintJSON(ui.Stdout, f, api.Health{Status: "ok"})
	}
	_, err = fmt.Fprintln(ui.Stdout, "OK")
	return err
}

// getUnverified returns the status and the start of the body at u. It accepts any certificate, as the probes
// of Kubernetes do: a node's certificate rarely includes the loopback address.
func getUnverified(ctx context.Context, u *url.URL) (code int, body string, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return 0, "", err
	}
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return 0, "", fmt.Errorf("%s: %w", u, err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
	return resp.StatusCode, string(text), err
}
