package server

import (
	"net/http"
	"strings"

	"workmanager/jobs"
	"workmanager/web/server/upload"
)

// maxMemberBytes bounds the JSON text of a member other than data, with room for escapes in the arguments
// of the largest job.
const maxMemberBytes = 3 * jobs.MaxActionBytes

// jobDecoder decodes a submitted JSON job one member at a time, so that "data" can be streamed. The data of
// a hash job is only hashed; the member "kind" makes a program job, whose data is stored as the input.
type jobDecoder struct {
	object  *upload.Object
	data    *upload.Data
	sub     submission
	found   map[string]bool  // members that are present and not null
	invalid map[string]error // the error of each decoded member, or nil
	unknown []string         // the first few names of members that a job does not have

	// store switches from hashing the data to storing it. It reports whether the data read so far was still
	// buffered; if not, that data is lost. store is nil if all data stays in memory.
	store    func() (bool, error)
	storeErr error

	// reserve is called once before members of more than unreservedMemberBytes in total are decoded; it may be nil.
	reserve     func() error
	reserveErr  error
	memberBytes int
}

const (
	unreservedMemberBytes = 2 << 10
	// memberFactor estimates the decoded size of members such as "args", per byte of JSON text. The estimate for
	// a request is capped at maxMembersBytes.
	memberFactor    = 8
	maxMembersBytes = 4 << 20
)

// reserveMembers waits for the memory of a job's decoded members.
func (t *transport) reserveMembers(w http.ResponseWriter, r *http.Request) error {
	size := int64(maxMembersBytes)
	if r.ContentLength >= 0 {
		size = min(size, memberFactor*r.ContentLength)
	}
	return t.allowanceOf(w, r).ReserveBody(r.Context(), size)
}

func newJobDecoder(data *upload.Data) *jobDecoder {
	m := &jobDecoder{data: data, found: map[string]bool{}, invalid: map[string]error{}}
	m.object = upload.NewObject(data, m.isKnown, m.set)
	m.object.Keep(maxMemberBytes)
	return m
}

// isKnown reports whether a job has such a member, and records the first unknown names.
func (m *jobDecoder) isKnown(name []byte) bool {
	_, known := optionsByName[string(name)]
	if !known && len(m.unknown) < 8 {
		m.unknown = append(m.unknown, jobs.Clip(string(name)))
	}
	return known
}

// set decodes a member. If a member is repeated, the last value wins.
func (m *jobDecoder) set(name string, raw []byte) {
	m.memberBytes += len(raw)
	if m.memberBytes > unreservedMemberBytes && m.reserve != nil {
		m.reserveErr = m.reserve()
		m.reserve = nil
	}
	if m.reserveErr != nil {
		return
	}
	m.found[name] = string(raw) != "null"
	m.invalid[name] = m.decode(name, raw)
}

func (m *jobDecoder) decode(name string, raw []byte) error {
	if len(raw) > maxMemberBytes {
		return jobs.Invalid("body", name, "value_error.any_str.max_length", "has more than %d bytes; send large values in data", maxMemberBytes)
	}
	err := optionsByName[name].set(&m.sub, value{name: name, json: raw})
	if name != "kind" || !m.found[name] {
		return err
	}
	m.sub.isProgram = true
	if err != nil {
		return err
	}
	return m.beginProgram()
}

// beginProgram marks the job as a program job, whose data is stored as its input.
func (m *jobDecoder) beginProgram() error {
	m.sub.isProgram = true
	if m.store == nil {
		return nil
	}
	isComplete, err := m.store()
	if err != nil {
		m.storeErr = err
	} else if !isComplete {
		return jobs.Invalid("body", "kind", "value_error.order", "follows more than %d bytes of data, which were not stored: write kind before data, or put it in the query", upload.HeldBytes)
	}
	return nil
}

// addFromQuery sets each named option that the query has and the body lacks, as if it were a member.
func (m *jobDecoder) addFromQuery(query string, names []string) {
	for _, name := range names {
		if text, isGiven := queryLast(query, name); isGiven && !m.found[name] {
			m.found[name] = true
			m.invalid[name] = optionsByName[name].set(&m.sub, value{name: name, param: text, query: query})
		}
	}
}

// isProbablyInput reports whether the body has members, but none that only a job would have. The sender of
// {"name":"Ann"} means it as the input, and not as a job named Ann without input.
func (m *jobDecoder) isProbablyInput() bool {
	isJob := m.data.IsPresent() || m.found["kind"] || m.found["args"] || m.found["files"]
	return len(m.found) > 0 && !isJob
}

// finish returns the submission and adds its errors to p.
func (m *jobDecoder) finish(p *problems) submission {
	for _, name := range m.unknown {
		p.add(jobs.Invalid("body", name, "value_error.extra", "no such field; a hash job has data, %s; a program job has data, %s",
			joinWithAnd(optionNames(inJSON, hashJob)), strings.Join(optionNames(inJSON, programJob), ", ")))
	}
	jobType := hashJob
	if m.sub.isProgram {
		jobType = programJob
		m.finishProgram(p)
	} else {
		p.add(m.data.Check())
	}
	for i := range options {
		o := &options[i]
		found, isPresent := m.found[o.name]
		switch {
		case found && o.jobType&jobType == 0:
			p.add(o.errWrongJobType("body"))
		case isPresent:
			p.add(m.invalid[o.name])
		}
	}
	return m.sub
}

// finishProgram applies the rules between a program job's options.
func (m *jobDecoder) finishProgram(p *problems) {
	p.add(m.data.CheckOptionalInput())
	p.add(checkDelayOrRunAt("body", m.found["delay"], m.found["run_at"]))
	for _, name := range timeOptions { // their errors come first
		p.add(m.invalid[name])
		delete(m.invalid, name)
	}
	m.sub.combineOptions("body", p)
	p.add(checkKeyAllowed("body", "key", m.sub.key, m.sub.Group))
}

// joinWithAnd joins at least two names, as in "a, b and c".
func joinWithAnd(names []string) string {
	last := len(names) - 1
	return strings.Join(names[:last], ", ") + " and " + names[last]
}
