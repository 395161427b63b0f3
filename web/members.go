package web

import (
	"encoding/json"
	"errors"
	"strings"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/upload"
)

// members gathers a submitted job from a JSON object.
type members struct {
	object *upload.Object
	data   *upload.Data
	job    api.SubmitJob
	args   []jobs.Arg
	needs  jobs.Needs
	tags   jobs.Tags
	found  map[string]bool // members with a value that is not null
	wrong  map[string]error
	extra  []string // names that no job has

	kind  bool                 // it is a job of a kind
	store func() (bool, error) // stores the data of one from now on, and what has come of it; nil where data is kept in memory
	err   error                // why that failed
}

// The members of a job, in the order in which errors name them.
var (
	memberNames = []string{"iterations", "key", "priority", "checkpoints", "kind", "name", "args", "env", "retries", "program", "files", "cores", "memory", "timeout", "arch", "run", "label", "output_name"}
	chainOnly   = []string{"iterations", "checkpoints"}
	kindOnly    = []string{"name", "args", "env", "retries", "program", "files", "cores", "memory", "timeout", "arch", "run", "label", "output_name"}
)

// maxMember bounds the text of a member other than data. Arguments of the most bytes that
// an action has may be longer as JSON, with escapes.
const maxMember = 3 * jobs.MaxActionBytes

func newMembers(data *upload.Data) *members {
	m := &members{data: data, found: map[string]bool{}, wrong: map[string]error{}}
	m.object = upload.NewObject(data, m.want, m.got)
	m.object.Keep(maxMember)
	return m
}

func (m *members) want(name []byte) bool {
	for _, known := range memberNames {
		if string(name) == known {
			return true
		}
	}
	if len(m.extra) < 8 {
		m.extra = append(m.extra, jobs.Clip(string(name)))
	}
	return false
}

// got decodes one member; a repeated one counts as it stood last.
func (m *members) got(name string, raw []byte) {
	delete(m.wrong, name)
	m.found[name] = string(raw) != "null"
	if err := m.decode(name, raw); err != nil {
		m.wrong[name] = err
	}
}

func (m *members) decode(name string, raw []byte) (err error) {
	if len(raw) > maxMember {
		return jobs.Invalid("body", name, "value_error.any_str.max_length", "has more than %d bytes; send what is long as the data", maxMember)
	}
	switch name {
	case "iterations":
		m.job.Iterations = 0
		err = decodeField("body", name, raw, &m.job.Iterations)
		if lit, ok := integerBeyond(raw); ok && err != nil {
			_, err = parseIterations("body", lit)
		}
	case "key":
		m.job.Key = ""
		if err = decodeField("body", name, raw, &m.job.Key); err == nil && m.job.Key != "" {
			err = checkKey("body", name, m.job.Key)
		}
	case "priority":
		m.job.Priority = 0
		err = decodeField("body", name, raw, &m.job.Priority)
	case "checkpoints":
		m.job.Checkpoints = 0
		err = decodeField("body", name, raw, &m.job.Checkpoints)
	case "kind":
		m.job.Kind = ""
		m.kind = m.kind || m.found[name]
		if err = decodeField("body", name, raw, &m.job.Kind); err == nil && m.found[name] {
			if err = jobs.CheckKind("body", m.job.Kind); err == nil {
				err = m.ofKind()
			}
		}
	case "name":
		m.job.Name = ""
		if err = decodeField("body", name, raw, &m.job.Name); err == nil {
			err = jobs.CheckName("body", m.job.Name)
		}
	case "run", "label", "output_name":
		var one jobs.Tags
		if err = decodeField("body", name, raw, tagOf(&one, name)); err == nil {
			err = one.Check("body")
		}
		*tagOf(&m.tags, name) = *tagOf(&one, name)
	case "args":
		m.args = nil
		if err = json.Unmarshal(raw, &m.args); err != nil {
			return jobs.Invalid("body", name, "type_error.list", `is not a list of strings; write an argument that is not UTF-8 as {"base64":"..."}`)
		}
		err = checkArgs("body", name, m.args)
	case "env":
		m.job.Env = nil
		if err = decodeField("body", name, raw, &m.job.Env); err == nil {
			err = checkEnv(m.job.Env)
		}
	case "retries":
		m.job.Retries = nil
		if err = decodeField("body", name, raw, &m.job.Retries); err == nil && m.job.Retries != nil && (*m.job.Retries < 0 || *m.job.Retries > jobs.MaxRetries) {
			err = jobs.Invalid("body", name, "value_error.number", "%d is not from 0 to %d", *m.job.Retries, jobs.MaxRetries)
		}
	case "program":
		m.job.Program = ""
		err = decodeField("body", name, raw, &m.job.Program)
	case "files":
		m.job.Files = nil
		err = decodeField("body", name, raw, &m.job.Files)
	case "cores", "memory", "timeout", "arch":
		err = m.decodeNeed(name, raw)
	}
	return err
}

// decodeNeed decodes a member that says what a job needs of a machine.
func (m *members) decodeNeed(name string, raw []byte) (err error) {
	one := jobs.Needs{}
	switch name {
	case "cores":
		m.needs.Cores = 0
		err = decodeField("body", name, raw, &m.needs.Cores)
		one.Cores = m.needs.Cores
	case "memory":
		m.needs.Memory = 0
		err = decodeField("body", name, raw, &m.needs.Memory)
		one.Memory = m.needs.Memory
	case "timeout":
		secs := 0.0
		err = decodeField("body", name, raw, &secs)
		m.needs.Timeout = durationOf(secs)
		one.Timeout = m.needs.Timeout
	case "arch":
		m.needs.Arch = ""
		err = decodeField("body", name, raw, &m.needs.Arch)
		one.Arch = m.needs.Arch
	}
	if err == nil {
		err = one.Check("body")
	}
	return err
}

// ofKind is called once it is known that the job has a kind: its data is kept.
func (m *members) ofKind() error {
	m.kind = true
	if m.store == nil {
		return nil
	}
	whole, err := m.store()
	if err != nil {
		m.err = err
	} else if !whole {
		return jobs.Invalid("body", "kind", "value_error.order", "stands behind data of more than %d bytes, which was not kept: write kind before data, or into the query", upload.HeldBytes)
	}
	return nil
}

// finish returns the job and adds all that is wrong with it to p.
func (m *members) finish(p *problems) api.SubmitJob {
	for _, name := range m.extra {
		p.add(jobs.Invalid("body", name, "value_error.extra",
			"no such field; a job has data, iterations, key, priority and checkpoints, and one of a kind data, kind, key, priority, %s", strings.Join(kindOnly, ", ")))
	}
	if m.kind {
		p.add(m.data.CheckOptionalInput())
		m.refuse(p, chainOnly, errNoChain)
	} else {
		p.add(m.data.Check())
		m.refuse(p, kindOnly, func(in, name string) error {
			return jobs.Invalid(in, name, "value_error.extra", "only a job of a kind has it: give its kind too")
		})
	}
	for _, name := range memberNames {
		p.add(m.wrong[name])
	}
	if !m.kind && m.found["iterations"] && m.wrong["iterations"] == nil {
		p.add(checkIterations("body", m.job.Iterations))
	}
	if e, ok := errors.AsType[*jobs.Error](check("body", &m.job)); ok {
		for _, x := range e.Problems {
			if name := x.Loc[1]; (name == "priority" || name == "checkpoints") && m.wrong[name] == nil {
				p.list = append(p.list, x)
			}
		}
	}
	return m.job
}

// refuse adds the error of each named member that was found.
func (m *members) refuse(p *problems, names []string, why func(in, name string) error) {
	for _, name := range names {
		if m.found[name] {
			m.wrong[name] = why("body", name)
		}
	}
}

// order returns the job of a kind. The kind is that of the query, if the body has none.
func (m *members) order(kind string) *order {
	o := &order{}
	o.Action = jobs.Action{Kind: m.job.Kind, Program: m.job.Program, Args: m.args, Env: m.job.Env}
	o.files, o.Needs, o.Tags = m.job.Files, m.needs, m.tags
	if !m.found["kind"] {
		o.Action.Kind = kind
	}
	o.Name, o.Priority, o.Retries = m.job.Name, m.job.Priority, jobs.DefaultRetries
	if m.job.Retries != nil {
		o.Retries = *m.job.Retries
	}
	return o
}
