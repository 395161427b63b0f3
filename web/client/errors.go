package client

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strconv"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// maxProblemBytes bounds how much is read of an error response's body (an api.Problem).
const maxProblemBytes = 1 << 20

// httpToTLS is the response of net/http to plain HTTP on a TLS port.
const httpToTLS = "Client sent an HTTP request to an HTTPS server"

// responseError converts a non-2xx response to the *jobs.Error that it carries. For a response
// from a proxy, the code is derived from the status.
func (c *Client) responseError(resp *http.Response) error {
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxProblemBytes))
	if err != nil {
		body = nil // the status is enough
	}
	var p api.Problem
	media, _, _ := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	// ours means that the response looks like a node's, rather than a proxy's or another server's.
	ours := media == api.MediaProblem && (json.Unmarshal(body, &p) == nil || resp.Request.Method == http.MethodHead)
	lacksCode := ours && p.Code == "" && len(body) > 0 // probably from a gateway, since gateways use this media type too
	if !ours {
		p = api.Problem{}
		if resp.StatusCode == http.StatusBadRequest && bytes.HasPrefix(body, []byte(httpToTLS)) {
			ours, p.Detail = true, "the node uses TLS; use an https:// URL and --ca"
		}
	}
	p.Status = resp.StatusCode
	e := fromProblem(p)
	e.Foreign = !ours || lacksCode
	e.RetryAfter, _ = retryAfter(resp.Header)
	e.Written = resp.Header.Get(api.HeaderDurability) != "" // an error has this header only after a commit
	if !ours {
		return c.notFromNode(resp, e)
	}
	return e
}

func fromProblem(p api.Problem) *jobs.Error {
	e := &jobs.Error{Code: jobs.Code(p.Code), Msg: p.Detail}
	if e.Code == "" {
		e.Code = cmp.Or(codeByStatus[p.Status], jobs.CodeInternal)
	}
	if e.Msg == "" && !strings.EqualFold(p.Title, http.StatusText(p.Status)) { // without a type, the title is only the status text
		e.Msg = p.Title
	}
	if e.Msg == "" {
		e.Msg = fmt.Sprintf("the node answered %d %s", p.Status, strings.ToLower(http.StatusText(p.Status)))
	}
	for _, f := range p.Errors {
		e.Problems = append(e.Problems, jobs.Problem{Loc: f.Loc, Msg: f.Msg, Type: f.Type})
	}
	return e
}

// codeByStatus maps the status of a response without an error code. The default is jobs.CodeInternal.
var codeByStatus = map[int]jobs.Code{
	http.StatusBadRequest:            jobs.CodeMalformed,
	http.StatusUnauthorized:          jobs.CodeAuth,
	http.StatusForbidden:             jobs.CodeForbidden,
	http.StatusNotFound:              jobs.CodeNoRoute,
	http.StatusMethodNotAllowed:      jobs.CodeMethod,
	http.StatusRequestTimeout:        jobs.CodeTimeout,
	http.StatusConflict:              jobs.CodeConflict,
	http.StatusRequestEntityTooLarge: jobs.CodeTooLarge,
	http.StatusUnsupportedMediaType:  jobs.CodeUnsupported,
	http.StatusMisdirectedRequest:    jobs.CodeMisdirected,
	http.StatusUnprocessableEntity:   jobs.CodeInvalid,
	http.StatusTooManyRequests:       jobs.CodeBusy,
	http.StatusBadGateway:            jobs.CodeUnavailable,
	http.StatusServiceUnavailable:    jobs.CodeUnavailable,
	http.StatusGatewayTimeout:        jobs.CodeUnavailable,
	http.StatusInsufficientStorage:   jobs.CodeDiskFull,
}

// retryAfter returns the delay in the header Retry-After, and whether the header is valid.
func retryAfter(h http.Header) (time.Duration, bool) {
	v := h.Get("Retry-After")
	if s, err := strconv.Atoi(v); err == nil && s >= 0 {
		return time.Duration(s) * time.Second, true
	}
	if at, err := http.ParseTime(v); err == nil {
		return max(0, time.Until(at)), true
	}
	return 0, false
}
