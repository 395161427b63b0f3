package web

import (
	"context"
	"net/http"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/upload"
	"workmanager/web/wire"
)

// order is a job of a kind to submit, and how.
type order struct {
	jobs.Order
	key   string
	ack   jobs.Ack
	files []api.JobFile // that identify will hold
}

// release gives up the input and the files. The job keeps its own, once it is submitted.
func (o *order) release() {
	for _, f := range o.Files {
		f.Upload.Release()
	}
	o.Files = nil
	if o.Input != nil {
		o.Input.Release()
		o.Input = nil
	}
}

// noChain adds the errors of parameters that only a chain of hashes has.
func (p *params) noChain() {
	for _, name := range []string{"iterations", "checkpoints"} {
		if _, given := p.get(name); given {
			p.wrong.add(errNoChain("query", name))
		}
	}
}

func errNoChain(in, name string) error {
	return jobs.Invalid(in, name, "value_error.extra", "a job of a kind has none: only a chain of hashes does, which is a job without a kind")
}

// name reads the name of a job of a kind.
func (p *params) name() string {
	v, _ := p.get("name")
	p.wrong.add(jobs.CheckName("query", v))
	return v
}

// tagOf returns the tag that a parameter or a member sets.
func tagOf(t *jobs.Tags, name string) *string {
	switch name {
	case "run":
		return &t.Run
	case "label":
		return &t.Label
	}
	return &t.Output
}

// tags reads the tags of a job of a kind, but for those that its body has.
func (p *params) tags(t *jobs.Tags, inBody map[string]bool) {
	var read jobs.Tags
	for _, name := range []string{"run", "label", "output_name"} {
		if v, given := p.get(name); given && !inBody[name] {
			*tagOf(t, name), *tagOf(&read, name) = v, v
		}
	}
	p.wrong.add(read.Check("query"))
}

// needs reads what a job needs of a machine, or what that of a worker has.
func (p *params) needs() jobs.Needs {
	n := jobs.Needs{Cores: p.number("cores", 0, 1, jobs.MaxCores)}
	if v, given := p.get("memory"); given {
		bytes, ok := parseWhole(v)
		if n.Memory = bytes; !ok {
			p.wrong.add(jobs.Invalid("query", "memory", "type_error.integer", "value is not a number of bytes: %q", jobs.Clip(v)))
		}
	}
	if v, given := p.get("timeout"); given {
		d, ok := parseDuration(v)
		if n.Timeout = d; !ok {
			p.wrong.add(errDuration("timeout", v))
		}
	}
	n.Arch, _ = p.get("arch")
	p.wrong.add(n.Check("query"))
	return n
}

// args reads the arguments of a job of a kind, in their order.
func (p *params) args() (args []jobs.Arg) {
	for query := p.r.URL.RawQuery; query != ""; {
		var pair string
		pair, query, _ = strings.Cut(query, "&")
		if k, v, _ := strings.Cut(pair, "="); unescape(k) == "arg" {
			args = append(args, jobs.Arg(unescape(v)))
		}
	}
	p.wrong.add(checkArgs("query", "arg", args))
	return args
}

// leaseTo reads whether the submitter does the jobs itself, and as which worker. ttl is 0
// if not.
func (p *params) leaseTo() (worker string, ttl time.Duration) {
	if _, given := p.get("lease"); given {
		return p.worker(), p.lease()
	}
	return "", 0
}

// checkArgs returns an error if no program can be given the arguments.
func checkArgs(in, name string, args []jobs.Arg) error {
	for i, a := range args {
		if strings.Contains(string(a), "\x00") {
			return jobs.Invalid(in, name, "value_error.str", "argument %d has a zero byte, which no program can be given; send such data as the input", i+1)
		}
	}
	return nil
}

// checkEnv returns an error if no program can be given the variables.
func checkEnv(env map[string]string) error {
	for name, value := range env {
		if name == "" || strings.ContainsAny(name, "=\x00") || strings.Contains(value, "\x00") {
			return jobs.Invalid("body", "env", "value_error.str", "%q cannot be a variable: its name may not be empty or have a =, and neither it nor its value a zero byte", jobs.Clip(name))
		}
	}
	return nil
}

// dataOrder reads a job of a kind as PUT /enqueue takes it: the parameters from the query
// and the header, the input from the body in any of its forms. The caller must release it.
func (s *Server) dataOrder(w http.ResponseWriter, r *http.Request, kind string) (*order, error) {
	if _, err := s.tasks(); err != nil {
		return nil, err
	}
	p := params{r: r, limits: &s.cfg.Limits}
	p.wrong.add(jobs.CheckKind("query", kind))
	p.noChain()
	o := &order{key: p.key(), ack: p.ack()}
	o.Action = jobs.Action{Kind: kind, Args: p.args()}
	o.Name = p.name()
	p.tags(&o.Tags, nil)
	o.Priority = p.number("priority", 0, 0, jobs.MaxPriority)
	o.Retries = p.number("retries", jobs.DefaultRetries, 0, jobs.MaxRetries)
	o.Needs = p.needs()
	if err := p.wrong.err(); err != nil {
		return nil, err
	}
	if _, err := o.Action.Encode(); err != nil { // before the input is stored
		return nil, err
	}
	f, err := upload.FormOf(r)
	if err != nil {
		return nil, err
	}
	held, file, err := s.receive(w, r, f)
	if err != nil {
		return nil, err
	}
	o.Input = held
	if _, named := p.get("name"); !named {
		o.Name = file
	}
	return o, nil
}

// jsonOrder completes a job of a kind that came as a JSON object.
func (s *Server) jsonOrder(p *params, m *members, sub submission, kind string) (submission, error) {
	if _, err := s.tasks(); err != nil {
		return sub, err
	}
	if m.err != nil {
		return sub, m.err
	}
	p.noChain()
	o := m.order(kind)
	o.key, o.ack = sub.key, sub.ack
	if !m.found["name"] {
		o.Name = p.name()
	}
	p.tags(&o.Tags, m.found)
	if !m.found["args"] {
		o.Action.Args = p.args()
	}
	if !m.found["priority"] {
		o.Priority = p.number("priority", 0, 0, jobs.MaxPriority)
	}
	if !m.found["retries"] {
		o.Retries = p.number("retries", jobs.DefaultRetries, 0, jobs.MaxRetries)
	}
	asked := p.needs()
	if !m.found["cores"] {
		o.Needs.Cores = asked.Cores
	}
	if !m.found["memory"] {
		o.Needs.Memory = asked.Memory
	}
	if !m.found["timeout"] {
		o.Needs.Timeout = asked.Timeout
	}
	if !m.found["arch"] {
		o.Needs.Arch = asked.Arch
	}
	if err := p.wrong.err(); err != nil {
		return sub, err
	}
	sub.order = o
	return sub, nil
}

// submitOrder commits one job of a kind and returns its outcome.
func (s *Server) submitOrder(r *http.Request, o *order) (jobs.Outcome, error) {
	if s.stopping() {
		return jobs.Outcome{}, errStopping()
	}
	if err := s.recheck(r); err != nil {
		return jobs.Outcome{}, err
	}
	if err := s.identify(r.Context(), o); err != nil {
		return jobs.Outcome{}, err
	}
	out, err := s.cfg.Tasks.Submit(r.Context(), []jobs.Order{o.Order}, o.ack)
	if err != nil {
		return jobs.Outcome{}, err
	}
	return out[0], out[0].Err
}

// identify gives the job its ID, its owner and its files, or returns why it can be no job.
func (s *Server) identify(ctx context.Context, o *order) (err error) {
	o.Owner = jobs.OwnerOf(ctx)
	if o.ID, err = s.cfg.NewID(ctx, o.key); err == nil {
		err = s.holdFiles(ctx, o)
	}
	if err == nil {
		_, _, err = o.Job()
	}
	if err == nil && s.cfg.Registry != nil {
		err = s.cfg.Registry.Allows(ctx, &o.Order)
	}
	return err
}

// enqueueTask answers PUT /enqueue?kind=.
func (s *Server) enqueueTask(w http.ResponseWriter, r *http.Request, kind string) error {
	o, err := s.dataOrder(w, r, kind)
	if err != nil {
		return err
	}
	defer o.release()
	out, err := s.submitOrder(r, o)
	if err != nil {
		return err
	}
	replyWorkID(w, &out)
	return nil
}

// ordered returns a job that was submitted.
func (s *Server) ordered(ctx context.Context, o *order, out jobs.Outcome) api.Job {
	if out.Existed { // it may have ended
		return s.taskOf(ctx, out)
	}
	v := viewOf(out.Job, out.Durability)
	v.Task = &jobs.Task{Name: o.Name, Retries: o.Retries, Needs: o.Needs}
	if o.Input != nil {
		v.Task.Input = o.Input.Content()
	}
	return wire.JobOf(v)
}

// taskOf returns a job of a kind after a change, with the durability of that.
func (s *Server) taskOf(ctx context.Context, out jobs.Outcome) api.Job {
	if out.Task != nil {
		v := viewOf(out.Job, out.Durability)
		v.Task, v.Leased, v.Worker = out.Task, out.Task.Phase == jobs.Leased, out.Task.Worker
		return wire.JobOf(v)
	}
	v, err := s.cfg.Reader.Job(ctx, out.Job.ID, 0)
	if err != nil { // the change is committed all the same
		return wire.JobOf(viewOf(out.Job, out.Durability))
	}
	v.Durability = out.Durability
	return wire.JobOf(v)
}
