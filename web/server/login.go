package server

import (
	"encoding/json"
	"net/http"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/web"
	"workmanager/web/api"
	"workmanager/web/server/admission"
	"workmanager/web/server/auth"
)

// This file has the dashboard's login, which exchanges a token for a session cookie, and the enrolment
// of workers. An auth.Keeper verifies the tokens. Only clients and operators may log in.

// maxFormBytes bounds the request body of a login or an enrolment. An enrolment is a worker's request for a credential.
const maxFormBytes = 4 << 10

// loginServer issues sessions and worker credentials.
type loginServer struct {
	gate      *admission.Gate
	transport *transport
	keeper    auth.Keeper // may be nil
	instances Instances   // may be nil
}

// login serves POST /login, whose form contains a token.
func (s *loginServer) login(w http.ResponseWriter, r *http.Request) error {
	if s.keeper == nil || !s.keeper.Tokens() {
		return seeOther(w, r, "/")
	}
	r.Body = http.MaxBytesReader(w, r.Body, maxFormBytes)
	if err := r.ParseForm(); err != nil {
		return jobs.Errorf(jobs.CodeMalformed, "the form cannot be read")
	}
	token := strings.TrimSpace(r.PostForm.Get("token"))
	role, name, _ := s.keeper.Identify(token)
	caller := auth.Caller{Role: auth.ParseRole(role), Name: name}
	session, ends, ok := s.keeper.Login(token)
	if !ok {
		if err := s.gate.RecordFailedLogin(r, caller); err != nil {
			return err
		}
		return seeOther(w, r, "/login?refused")
	}
	s.gate.RecordLogin(r, caller)
	auth.SetSession(w, r, session, time.Until(ends))
	return seeOther(w, r, "/")
}

// logout serves POST /logout.
func (s *loginServer) logout(w http.ResponseWriter, r *http.Request) error {
	if text := auth.Session(r); s.keeper != nil && text != "" {
		s.keeper.Logout(text)
	}
	auth.SetSession(w, r, "", -time.Second)
	return seeOther(w, r, "/login")
}

func seeOther(w http.ResponseWriter, r *http.Request, to string) error {
	w.Header().Set("Location", to)
	w.Header().Set("Cache-Control", "no-store")
	limitDrainTime(w, r)
	w.WriteHeader(http.StatusSeeOther)
	return nil
}

// enrol serves POST /worker/enrol.
func (s *loginServer) enrol(w http.ResponseWriter, r *http.Request) error {
	if s.keeper == nil || !s.keeper.Tokens() {
		return jobs.Errorf(jobs.CodeNoRoute, "%s: this node requires no credentials from workers", r.URL.Path)
	}
	var req api.EnrolRequest
	dec := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxFormBytes))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&req); err != nil {
		return jobs.Errorf(jobs.CodeMalformed, `the body must be {"name": "<worker>"}`)
	}
	_, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	credential, ends, ok := s.keeper.Enrol(strings.TrimSpace(token), req.Name)
	defer func() { s.gate.Audit.Enrolled(r.Context(), req.Name, ok) }()
	if !ok {
		return jobs.Invalid("body", "name", "value_error.name", "invalid worker name %q: use 1 to 63 letters, digits, '.', '-' or '_'; the name must not be a node's, and must match the token if the token names a worker", jobs.Clip(req.Name))
	}
	return s.replyCredential(w, r, req.Name, credential, ends)
}

func (s *loginServer) replyCredential(w http.ResponseWriter, r *http.Request, worker, credential string, ends time.Time) error {
	return s.transport.reply(w, r, &api.EnrolResponse{Name: worker, Credential: credential, ExpiresAt: ends, TTLSeconds: time.Until(ends).Seconds()})
}

// home serves GET /: the dashboard, or the login page. Both use this path because no other path is
// known to work behind a proxy.
func (s *loginServer) home(w http.ResponseWriter, r *http.Request) error {
	query := r.URL.Query()
	if query.Has("login") {
		return web.Pages().ServePage(w, r, "login.html")
	}
	if k := s.keeper; k != nil && k.Tokens() && !query.Has("asset") {
		c, why := auth.Authenticate(s.keeper, r)
		if c.Role&users == 0 && why != "" {
			return seeOther(w, r, "?login&over")
		} else if c.Role&users == 0 {
			return seeOther(w, r, "?login")
		}
	}
	return web.Pages().ServePage(w, r, "index.html")
}

// loginPage serves GET /login.
func loginPage(w http.ResponseWriter, r *http.Request) error {
	return web.Pages().ServePage(w, r, "login.html")
}
