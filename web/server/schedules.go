package server

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"workmanager/jobs"
	"workmanager/jobs/cron"
	"workmanager/jobs/rights"
	"workmanager/web/api"
	"workmanager/web/api/wire"
	"workmanager/web/server/admission"
	"workmanager/web/server/upload"
)

// Cron stores schedules. A schedule's name is unique only among the schedules of its owner.
type Cron interface {
	// List returns the schedules of an owner, or of all owners for "".
	List(ctx context.Context, owner string) ([]cron.Status, error)
	Get(ctx context.Context, owner, name string) (cron.Status, error)
	// Set checks the expression, the zone and the job, and creates or replaces the schedule.
	Set(ctx context.Context, owner, name string, spec cron.Spec) (cron.Status, jobs.Durability, error)
	Remove(ctx context.Context, owner, name string) (jobs.Durability, error)
	// Run submits the schedule's job now. key is an idempotency key of the owner, or "".
	Run(ctx context.Context, owner, name, key string) (jobs.Outcome, error)
}

const maxScheduleBody = 64 << 10

// cronServer serves /v1/schedules.
type cronServer struct {
	gate      *admission.Gate
	transport *transport
	cron      Cron
	reader    jobFinder
	hasClient func(name string) bool
	maxInput  int64
}

// serve returns a handler that calls h with the owner of the schedules. If the caller is a client, the owner is that
// client. Otherwise it is the query parameter "owner", which may be "".
func (s *cronServer) serve(h func(w http.ResponseWriter, r *http.Request, owner string) error) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		if name := r.PathValue("name"); name != "" {
			if err := cron.CheckName("path", name); err != nil {
				return err
			}
		}
		owner, _ := queryLast(r.URL.RawQuery, "owner")
		caller := rights.OwnerOf(r.Context())
		if caller != "" && owner != "" && owner != caller {
			return jobs.Errorf(jobs.CodeForbidden, "client %q manages only its own schedules: omit owner, or use an operator's token", caller)
		}
		return h(w, r, cmp.Or(caller, owner))
	}
}

func errOwnerMissing() error {
	return jobs.Invalid("query", "owner", "value_error.missing", "an operator must name the client that owns the schedule; example: ?owner=web, or --owner web")
}

// explainMissing replaces a not-found error with one about the missing owner, if an operator gave none.
// A schedule without an owner may exist from before the node had keys.
func (s *cronServer) explainMissing(err error, owner string) error {
	if jobs.CodeOf(err) == jobs.CodeNotFound && owner == "" && !s.gate.Open {
		return errOwnerMissing()
	}
	return err
}

func (s *cronServer) list(w http.ResponseWriter, r *http.Request, owner string) error {
	all, err := s.cron.List(r.Context(), owner)
	if err != nil {
		return err
	}
	list := api.ScheduleList{Schedules: make([]api.Schedule, len(all))}
	for i := range all {
		list.Schedules[i] = scheduleOf(&all[i])
	}
	return s.transport.reply(w, r, list)
}

func (s *cronServer) get(w http.ResponseWriter, r *http.Request, owner string) error {
	status, err := s.cron.Get(r.Context(), owner, r.PathValue("name"))
	if err != nil {
		return s.explainMissing(err, owner)
	}
	return s.transport.reply(w, r, scheduleOf(&status))
}

func (s *cronServer) put(w http.ResponseWriter, r *http.Request, owner string) error {
	ctx, name := r.Context(), r.PathValue("name")
	if err := s.checkOwner(ctx, owner); err != nil {
		return err
	}

	text, err := s.transport.readBody(w, r, maxScheduleBody)
	if err != nil {
		return err
	}
	spec, err := decodeSchedule(text, min(s.maxInput, cron.MaxInputBytes))
	if err != nil {
		return err
	}

	status, d, err := s.cron.Set(ctx, owner, name, spec)
	s.gate.Audit.JobAction(ctx, "schedule", scheduleTarget(owner, name), spec.Kind, err)
	if err != nil {
		return err
	}

	setDurability(w.Header(), d)
	schedule := scheduleOf(&status)
	schedule.Warnings = cron.Warnings(spec.Cron, spec.Zone)
	for _, warning := range schedule.Warnings { // the Python and JavaScript clients log this header
		w.Header().Add(api.HeaderWarning, "schedule "+name+": "+warning)
	}
	return s.transport.reply(w, r, schedule)
}

func (s *cronServer) run(w http.ResponseWriter, r *http.Request, owner string) error {
	if s.gate.Stopping() {
		return errStopping()
	}

	p := params{r: r}
	key := p.key()
	if p.hasBody() {
		p.problems.add(jobs.Invalid("body", "body", "value_error.extra", "not allowed, since the job gets the schedule's input; for another input, use POST /v1/kinds/{kind}/jobs"))
	}
	if err := p.problems.err(); err != nil {
		return err
	}

	ctx, name := r.Context(), r.PathValue("name")
	out, err := s.cron.Run(ctx, owner, name, key)
	err = s.explainMissing(err, owner)
	s.gate.Audit.JobAction(ctx, "run", scheduleTarget(owner, name), out.Job.Kind, err)
	if err != nil {
		return err
	}

	setDurability(w.Header(), out.Durability)
	w.Header().Set("Location", "/v1/jobs/"+out.Job.ID.String())
	return s.transport.reply(w, r, scheduleRunReply{Job: jobAfterWrite(ctx, s.reader, out), existed: out.Existed})
}

// scheduleRunReply is the response to POST /v1/schedules/{name}/run.
type scheduleRunReply struct {
	api.Job
	existed bool // an earlier request with the same idempotency key created the job
}

func (r scheduleRunReply) status() int {
	if r.existed {
		return http.StatusOK
	}
	return http.StatusCreated
}

// checkOwner returns an error unless the caller may give a new schedule to owner.
func (s *cronServer) checkOwner(ctx context.Context, owner string) error {
	switch {
	case rights.OwnerOf(ctx) != "":
		return nil
	case owner == "" && !s.gate.Open:
		return errOwnerMissing()
	case owner != "" && s.gate.Open:
		return jobs.Invalid("query", "owner", "value_error.extra", "jobs have no owner at a node without keys; omit it, as in PUT /v1/schedules/nightly")
	case owner != "" && !s.hasClient(owner):
		return jobs.Invalid("query", "owner", "value_error.const", "no client with a valid token is named %q; 'workmanager token ls' lists them; example: owner=web", jobs.Clip(owner))
	}
	return nil
}

func (s *cronServer) remove(w http.ResponseWriter, r *http.Request, owner string) error {
	ctx, name := r.Context(), r.PathValue("name")
	d, err := s.removeSchedule(ctx, owner, name)
	err = s.explainMissing(err, owner)
	s.gate.Audit.Action(ctx, "unschedule", scheduleTarget(owner, name), err)
	if err != nil {
		return err
	}
	setDurability(w.Header(), d)
	w.WriteHeader(http.StatusNoContent)
	return nil
}

func (s *cronServer) removeSchedule(ctx context.Context, owner, name string) (jobs.Durability, error) {
	// If an operator gave no owner, check first that the schedule exists. While the peer is unreachable, Remove
	// succeeds for any name, so the operator would not learn that the owner is missing.
	if owner == "" && !s.gate.Open {
		if _, err := s.cron.Get(ctx, owner, name); err != nil {
			return jobs.Durability{}, err
		}
	}
	return s.cron.Remove(ctx, owner, name)
}

// scheduleTarget names a schedule in the audit log.
func scheduleTarget(owner, name string) string {
	if owner == "" {
		return "schedule " + name
	}
	return "schedule " + owner + "/" + name
}

// decodeSchedule reads an api.ScheduleSpec and applies the defaults. The job's options are decoded as
// for a submitted job.
func decodeSchedule(text []byte, maxInput int64) (cron.Spec, error) {
	var body map[string]json.RawMessage
	if err := unmarshal(text, &body); err != nil {
		return cron.Spec{}, err
	}
	maps.DeleteFunc(body, func(_ string, raw json.RawMessage) bool { return string(raw) == "null" })

	var wrong problems
	if body["cron"] == nil {
		wrong.add(jobs.Invalid("body", "cron", "value_error.missing", `is required; example: "30 2 * * *"`))
	}
	if body["kind"] == nil {
		wrong.add(jobs.Invalid("body", "kind", "value_error.missing", "is required; example: report"))
	}

	spec := cron.Spec{CatchUp: cron.DefaultCatchUp}
	var job submission
	unknown := 0
	for _, name := range slices.Sorted(maps.Keys(body)) {
		var err error
		v := value{name: name, json: body[name]}
		switch o := optionsByName[name]; {
		case name == "cron":
			err = v.text(&spec.Cron, nil)
		case name == "zone":
			err = v.text(&spec.Zone, nil)
		case name == "overlap":
			err = v.flag(&spec.Overlap)
		case name == "catch_up":
			err = v.duration(&spec.CatchUp, jobs.MaxDelay)
		case name == "data":
			spec.Input, err = decodeScheduleInput(v.json, maxInput)
		case o != nil && o.locations&inSchedule != 0:
			err = o.set(&job, v)
		case unknown < maxUnknownParams:
			unknown++
			names := append(optionNames(inSchedule, programJob), "data")
			err = jobs.Invalid("body", jobs.Clip(name), "value_error.extra", "no such field; a schedule has cron, zone, catch_up, overlap, %s", joinWithAnd(names))
		}
		if err != nil && !wrong.add(err) {
			return spec, err
		}
	}

	job.markOmitted()
	task := &job.TaskSpec
	wrong.add(checkScheduleArgs(task.Action.Args))

	spec.Cron = strings.Join(strings.Fields(spec.Cron), " ")
	spec.Zone = cmp.Or(spec.Zone, "UTC")
	spec.Kind = task.Action.Kind
	spec.Args = task.Action.Args
	spec.Label = task.Tags.Label
	spec.Priority = task.Priority
	spec.Retries = task.Retries
	spec.Timeout = task.Needs.Timeout
	spec.MaxBackoff = task.MaxBackoff
	spec.OmitsRetries = task.OmitsRetries
	spec.HasNoTimeout = !task.OmitsTimeout && spec.Timeout == 0
	return spec, wrong.err()
}

func decodeScheduleInput(raw []byte, maxInput int64) ([]byte, error) {
	var text string
	if err := decodeField("body", "data", raw, &text); err != nil {
		return nil, err
	}
	input, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return nil, upload.ErrBase64
	}
	if int64(len(input)) > maxInput {
		return nil, jobs.Invalid("body", "data", "value_error.any_str.max_length", "has %d bytes, and a schedule's input has at most %d; let the job fetch larger data", len(input), maxInput)
	}
	return input, nil
}

func checkScheduleArgs(args []jobs.Arg) error {
	size := 0
	for i, arg := range args {
		if !utf8.ValidString(string(arg)) {
			return jobs.Invalid("body", "args", "value_error.str", "argument %d is not UTF-8; send binary data as the input", i+1)
		}
		size += len(arg) + 1
	}
	if size > cron.MaxArgsBytes {
		return jobs.Invalid("body", "args", "value_error.any_str.max_length", "have %d bytes, and a schedule's arguments have at most %d", size, cron.MaxArgsBytes)
	}
	return nil
}

func scheduleOf(s *cron.Status) api.Schedule {
	out := api.Schedule{
		Name: s.Name, Owner: s.Owner, Next: append([]time.Time{}, s.Next...), ChangedAt: s.ChangedAt, Error: s.Problem,
		Cron: s.Cron, Zone: s.Zone, CatchUp: wire.ShortDuration(s.CatchUp), Overlap: s.Overlap,
		Kind: s.Kind, Data: s.Input, Label: s.Label, Priority: s.Priority, Timeout: s.Timeout.Seconds(),
	}

	if !s.OmitsRetries {
		out.Retries = &s.Retries
	}
	if s.HasNoTimeout {
		out.Timeout = -1
	}
	for _, arg := range s.Args {
		out.Args = append(out.Args, string(arg))
	}
	if s.MaxBackoff > 0 {
		out.MaxBackoff = wire.ShortDuration(s.MaxBackoff)
	}

	out.Last = slotOf(s.Last)
	if s.LastEnded != s.Last {
		out.LastEnded = slotOf(s.LastEnded)
	}
	return out
}

// slotOf converts the job of one scheduled time to its API form. It returns nil if j is nil.
func slotOf(j *cron.SlotJob) *api.ScheduleSlot {
	if j == nil {
		return nil
	}

	job := wire.JobOf(j.View)
	slot := &api.ScheduleSlot{Slot: j.Slot, Job: job.ID, Outcome: string(j.State()), At: j.CreatedAt.UTC(), Error: job.Error}
	if j.Ended() {
		slot.At = j.DoneAt.UTC()
	}

	switch {
	case j.IsReplaced():
		slot.Outcome = "replaced"
	case j.State() == jobs.StateLeased:
		slot.Outcome = "running"
	case job.Delayed == api.DelayedRetry:
		slot.Outcome = "retrying"
		if n := len(job.Tries); n > 0 {
			slot.Error = job.Tries[n-1].Error
		}
	case job.Delayed == api.DelayedHeld, job.Delayed == api.DelayedSnoozed:
		slot.Outcome = job.Delayed
	}
	return slot
}
