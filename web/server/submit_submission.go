package server

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/rights"
	"workmanager/web/api"
	"workmanager/web/server/admission"
	"workmanager/web/server/upload"
)

// submission is a job of either type, as read by every route. The TaskSpec goes to the store unchanged.
type submission struct {
	jobs.TaskSpec        // a hash job uses only Priority
	key           string // idempotency key, or ""
	ack           jobs.Ack

	isProgram bool
	fileRefs  []api.JobFile // resolved to TaskSpec.Files by pinFiles

	// combineOptions turns these into fields of the TaskSpec.
	delay                          time.Duration
	hasGroup, isUnique, isParallel bool

	hasRetries, hasTimeout bool // the option is given and not null; see markOmitted

	// For hash jobs only:
	v1          jobs.Value
	iterations  uint64
	checkpoints int // number of checkpoints to keep
}

// releaseUploads releases the input and the files of a spec. A committed job has its own references.
func releaseUploads(spec *jobs.TaskSpec) {
	for _, f := range spec.Files {
		f.Upload.Release()
	}
	if spec.Input != nil {
		spec.Input.Release()
	}
	spec.Input, spec.Files = nil, nil
}

// readData decodes the body of r, in form f, into d. A returned error ends the request; d.Check reports
// problems with the data itself.
func (s *submitServer) readData(w http.ResponseWriter, r *http.Request, f upload.Form, d *upload.Data, idle time.Duration) error {
	b, err := s.transport.openStream(w, r, f.MaxBody(s.limits.DataBytes), hashedUploadBytes)
	if err != nil {
		return err
	}
	defer b.Close()
	b.SetIdle(idle)
	if err := b.ReadData(f, d); err != nil {
		return err
	}
	warn(w, b.Warning(f))
	return nil
}

// warn adds a warning to the response, unless text is empty.
func warn(w http.ResponseWriter, text string) {
	if text != "" {
		w.Header().Add(api.HeaderWarning, text)
	}
}

// ignoredFields returns the names of the fields of a body that have no effect. used names the field other than data
// that was used, if any.
func ignoredFields(r *http.Request, fields []upload.Field, used string) (parameters, others []string) {
	for _, f := range fields {
		v, inQuery := queryLast(r.URL.RawQuery, f.Name)
		differs := f.Value != "" && f.Value != v
		switch {
		case f.Name == used:
		case !upload.IsParameter(f.Name):
			others = append(others, f.Name)
		case !inQuery || differs:
			parameters = append(parameters, f.Name)
		}
	}
	return parameters, others
}

// warnIgnored warns of the ignoredFields of a hash job.
func warnIgnored(w http.ResponseWriter, r *http.Request, fields []upload.Field, used string) {
	parameters, others := ignoredFields(r, fields, used)
	if len(parameters) > 0 {
		warn(w, "ignored in the body: "+strings.Join(parameters, ", ")+"; parameters go in the query")
	}
	if len(others) > 0 {
		warn(w, "ignored in the body: "+headerList(others)+"; only the field data is used")
	}
}

// checkHashJobQuery rejects the parameters that a hash job lacks, if ignoring them would run the job too early or twice.
func (p *params) checkHashJobQuery() {
	for _, name := range [...]string{"delay", "run_at", "group", "unique"} {
		if _, isGiven := p.get(name); isGiven {
			p.problems.add(optionsByName[name].errWrongJobType("query"))
		}
	}
	if _, isGiven := p.get("key"); isGiven {
		p.problems.add(jobs.Invalid("query", "key", "value_error.extra", "no such parameter; %s", keyHint))
	}
}

// hashJobQuery has the parameters that apply to a hash job.
var hashJobQuery = lenient(optionParams(inQuery, hashJob)...).with("ack")

// warnProgramOnly warns of a hash job's query parameters that apply to program jobs only. query is the route's
// rule.
func warnProgramOnly(w http.ResponseWriter, r *http.Request, query queryRule) {
	names := slices.DeleteFunc(hashJobQuery.unknownParams(r.URL.RawQuery), func(name string) bool {
		return !slices.Contains(query.names, name) // checkQuery has already warned about these
	})
	if len(names) > 0 {
		warn(w, "ignored in the query: "+headerList(names)+"; a job without kind is a hash job")
	}
}

// readEnqueueRequest reads a PUT /enqueue request: the parameters from the query and the header, and the data
// from the body in any encoding. A form may supply iterations if the query does not. If a parameter
// is invalid, a large body is not read. A small body is still read, so that the response also lists the errors in
// its data. The caller must release the uploads.
func (s *submitServer) readEnqueueRequest(w http.ResponseWriter, r *http.Request, query queryRule, hint string) (sub submission, err error) {
	p := params{r: r}
	if kind, given := p.get("kind"); given {
		if err := query.check(r.URL.RawQuery); err != nil {
			return sub, err
		}
		return s.readProgramJob(w, r, kind)
	}

	p.checkHashJobQuery()
	f, formErr := upload.FormOf(r)
	fromForm := "" // the parameter to read from the form instead of the query, if any
	if _, given := p.get("iterations"); !given && f.HasFields() {
		fromForm = "iterations"
	} else {
		sub.iterations = p.iterations(hint)
	}
	sub.Priority = p.number("priority", 0, 0, jobs.MaxPriority)
	sub.checkpoints = p.number("checkpoints", 0, 0, jobs.MaxKeep)
	sub.ack = p.ack()
	sub.key = p.key()
	wrong := len(p.problems.list) > 0
	if wrong && !admission.HasTinyBody(r) {
		return sub, p.problems.err()
	}

	data := upload.NewData(s.limits.DataBytes)
	defer data.Release()
	idle := upload.Idle
	if wrong {
		idle = upload.DrainTimeout
	}
	if err = formErr; err == nil {
		err = explainDataLimit(s.readData(w, r, f, data, idle), s.limits.DataBytes)
	}
	if err == nil {
		if fromForm != "" {
			sub.iterations = p.formIterations(data.Fields(), hint)
		}
		err = data.Check()
	}
	if err != nil && !p.problems.add(err) && !wrong {
		return sub, err
	}
	if err := p.problems.err(); err != nil {
		return sub, err
	}

	warnIgnored(w, r, data.Fields(), fromForm)
	warnProgramOnly(w, r, query)
	sub.v1 = data.V1()
	return sub, nil
}

// formIterations reads the number of iterations from the fields of a form. It is used if the query has none.
func (p *params) formIterations(fields []upload.Field, hint string) uint64 {
	for _, f := range fields {
		if f.Name == "iterations" {
			n, err := parseIterations("body", f.Value)
			p.problems.add(err)
			return n
		}
	}
	return p.iterations(hint)
}

// enqueueOne commits a single job.
func (s *submitServer) enqueueOne(w http.ResponseWriter, r *http.Request, sub *submission) (jobs.Outcome, error) {
	if s.gate.Stopping() {
		return jobs.Outcome{}, errStopping()
	}
	err := s.gate.Recheck(r)
	if err != nil {
		return jobs.Outcome{}, err
	}
	var out []jobs.Outcome
	var j jobs.Job
	if ctx := r.Context(); sub.isProgram {
		if err = s.prepareProgramJob(ctx, sub); err == nil {
			out, err = s.tasks.Submit(ctx, []jobs.TaskSpec{sub.TaskSpec}, sub.ack)
		}
	} else if j, err = s.newJob(ctx, sub, rights.OwnerOf(ctx)); err == nil {
		out, err = s.queue.EnqueueOne(ctx, j, sub.ack)
	}
	if err != nil {
		return jobs.Outcome{}, err
	}
	if !sub.isProgram {
		warnOfIgnoredHeaders(w, r, "a hash job has no headers")
	}
	return out[0], out[0].Err
}

func (s *submitServer) newJob(ctx context.Context, sub *submission, owner string) (jobs.Job, error) {
	id, err := s.newID(ctx, sub.key)
	if err != nil {
		return jobs.Job{}, err
	}
	j, err := jobs.New(id, sub.v1, sub.iterations, sub.Priority)
	if err != nil {
		return jobs.Job{}, err
	}
	j.Owner = owner
	return j.Keeping(sub.checkpoints)
}

// setDurability sets the headers for the durability of a write.
func setDurability(h http.Header, d jobs.Durability) {
	if d.Both {
		h[api.HeaderDurability] = headerBoth
		return
	}
	h[api.HeaderDurability] = headerLocal
	if d.Reason != "" {
		h[api.HeaderDurabilityReason] = []string{d.Reason}
	}
}
