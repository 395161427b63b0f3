package server

import (
	"bytes"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/api/wire"
)

const (
	// maxJobsBatchBytes bounds the body of a batch with jobs=true.
	maxJobsBatchBytes = 4 << 20
	// jobReplyBytes is the usual size of a reply line that includes a new job.
	jobReplyBytes = 512
)

var headerBatchJobs = []string{"jobs"}

// serveJobs serves POST /v1/jobs/batch?jobs=true, in which client libraries gather concurrent submissions.
// Every process of an application sends such batches, so they do not count against the low limit on streamed
// batches or use their large buffers: the body is read whole and committed as one chunk. Unless isOrdered is
// set, the lines are independent calls, so rejecting one does not reject the later lines of its group.
func (b *batchRequest) serveJobs(w http.ResponseWriter, r *http.Request, isOrdered bool) error {
	body, err := b.s.transport.readBody(w, r, maxJobsBatchBytes)
	if err != nil {
		return err
	}
	b.parents = readParents(r)
	c, err := b.parseChunk(body)
	if err != nil {
		return err
	}
	defer c.release()

	if b.s.gate.Stopping() {
		return errStopping()
	}
	if err := b.s.gate.Recheck(r); err != nil {
		return err
	}

	replies := b.commitJobs(c, isOrdered, preferredForm(r))
	if err := b.s.transport.reserveResponse(w, r, replies); err != nil {
		return err
	}

	if b.sawDiskFull.Load() {
		closeAfterResponse(w)
	}
	h := w.Header()
	h["Content-Type"] = headerNDJSON
	h["Cache-Control"] = headerNoStore
	h[api.HeaderBatch] = headerBatchJobs
	h.Set("Content-Length", strconv.Itoa(len(replies)))
	b.s.transport.send(w, r, replies) // a disconnected client resends its jobs
	return nil
}

// parseChunk parses a whole body. The caller must release the chunk.
func (b *batchRequest) parseChunk(body []byte) (*chunk, error) {
	limit := min(maxChunkLines, b.s.limits.BatchJobs)
	newline := []byte("\n")
	text := bytes.TrimSuffix(body, newline)
	if bytes.Count(text, newline) >= limit {
		return nil, errBatchTooLong(int64(limit))
	}

	lines := bytes.Split(text, newline) // SplitN would allocate room for the limit
	if opensArray(lines[0]) {
		return nil, errArrayBody
	}

	if err := b.memory.Reserve(b.ctx, int64(decodedFactor*len(body)+2*lineItemBytes*len(lines))); err != nil {
		return nil, err
	}

	c := &chunk{specs: make([]jobs.TaskSpec, 0, len(lines))}
	reader := lineReader{max: b.s.limits.DataBytes, receive: b.receive}
	for i, line := range lines {
		b.parseLine(c, &reader, int64(i+1), line)
	}
	return c, nil
}

// commitJobs makes a chunk durable and returns its replies. The reply to an accepted line includes the job.
func (b *batchRequest) commitJobs(c *chunk, isOrdered bool, form replyForm) []byte {
	// "hashed" has the outcomes of the hash jobs, and "submitted" those of the program jobs (c.specs).
	hashed, err := b.submitChecked(len(c.jobs), func() ([]jobs.Outcome, error) { return b.s.queue.Enqueue(b.ctx, c.jobs, b.ack) })
	if err != nil {
		hashed = refuseAll(len(c.jobs), err)
	}

	var submitted []jobs.Outcome
	if isOrdered {
		submitted = b.submitInOrder(c)
	} else {
		submitted = b.submitEach(c.specs)
	}
	b.reserveExisting(submitted, c.bytes)

	specs := c.specs
	replies := make([]byte, 0, len(c.lines)*jobReplyBytes)
	for _, l := range c.lines {
		var spec *jobs.TaskSpec
		var o jobs.Outcome
		switch {
		case l.err != nil:
			o.Err = l.err
		case l.isProgram:
			spec, specs = &specs[0], specs[1:]
			o, submitted = submitted[0], submitted[1:]
		default:
			o, hashed = hashed[0], hashed[1:]
		}
		replies = b.appendJob(replies, l.line, spec, &o, form)
	}
	return replies
}

// submitEach submits the specs, and returns the outcome that each would have had if submitted alone. Tasks.Submit
// rejects the whole list if the peer is too old, or lacks the disk space, for one spec. So a rejected list is split
// in halves, which are submitted separately.
func (b *batchRequest) submitEach(specs []jobs.TaskSpec) []jobs.Outcome {
	outcomes, err := b.submitSpecs(specs)
	if err == nil {
		return outcomes
	}
	code := jobs.CodeOf(err)
	mayConcernOne := code == jobs.CodeUnavailable || code == jobs.CodeDiskFull // a single order may have caused the error
	if len(specs) == 1 || !mayConcernOne || b.ctx.Err() != nil {
		return refuseAll(len(specs), err)
	}
	half := len(specs) / 2
	return append(b.submitEach(specs[:half]), b.submitEach(specs[half:])...)
}

func refuseAll(n int, err error) []jobs.Outcome {
	return slices.Repeat([]jobs.Outcome{{Err: err}}, n)
}

// reserveExisting reserves memory for the replies about jobs that already existed, which are larger because they list
// the jobs' attempts. inUse is the memory that the request already needs. If the reservation fails, those outcomes
// get its error; the client can safely resend their lines.
func (b *batchRequest) reserveExisting(outcomes []jobs.Outcome, inUse int64) {
	var existing []*jobs.Outcome
	for i := range outcomes {
		if o := &outcomes[i]; o.Existed && o.Err == nil {
			existing = append(existing, o)
		}
	}
	if len(existing) == 0 {
		return
	}
	err := b.memory.Reserve(b.ctx, inUse+int64(len(existing))*jobItemBytes)
	for _, o := range existing {
		o.Err = err
	}
}

// appendJob is like appendOutcome, but the reply to an accepted line includes the job. order is nil for a hash job.
func (b *batchRequest) appendJob(out []byte, line int64, spec *jobs.TaskSpec, o *jobs.Outcome, form replyForm) []byte {
	if o.Err != nil {
		return b.appendOutcome(out, line, o)
	}

	var job api.Job
	if spec != nil {
		job = b.s.submittedJobResponse(b.ctx, spec, *o)
	} else {
		job = wire.JobOf(viewOf(o.Job, o.Durability))
	}

	isNew := !o.Existed && o.Ticket == "" // created by this line, and not leased to the submitter
	if form == minimalReply && isNew && fitsPartialReply(&job) {
		return appendLine(out, partialLineOf(line, &job))
	}
	return appendLine(out, api.BatchLine{
		Line: line, ID: job.ID, State: job.State, Durability: o.Durability.String(),
		Existed: o.Existed, Lease: o.Ticket, Job: &job,
	})
}

// replyForm selects whether the reply for a new job has all of the job's fields.
type replyForm uint8

const (
	fullReply replyForm = iota
	minimalReply
)

// preferredForm reads the preference "return".
func preferredForm(r *http.Request) replyForm {
	if preference(r, "return") == "minimal" {
		return minimalReply
	}
	return fullReply
}

// preference returns the first value of a preference in the header Prefer (RFC 7240), or "".
func preference(r *http.Request, wanted string) string {
	for item := range strings.SplitSeq(strings.Join(r.Header["Prefer"], ","), ",") {
		item, _, _ = strings.Cut(item, ";")
		name, value, _ := strings.Cut(item, "=")
		if strings.EqualFold(strings.TrimSpace(name), wanted) {
			return strings.Trim(value, " \t\"")
		}
	}
	return ""
}

// fitsPartialReply reports whether a new job is a program job that a partialLine describes completely.
func fitsPartialReply(j *api.Job) bool {
	isDelayed := j.RunAt != nil || j.Group != "" // the job may have to wait, for its start time or for its group
	return j.Kind != "" && j.State == string(jobs.StateQueued) && !isDelayed && !j.LocalOnly && j.Parent == ""
}

// partialLine is an api.BatchLine without the members of the job that the client already has. See PartialJob in
// openapi.yaml.
type partialLine struct {
	Line       int64      `json:"line"`
	ID         string     `json:"id"`
	State      string     `json:"state"`
	Durability string     `json:"durability"`
	Partial    bool       `json:"partial"`
	Job        partialJob `json:"job"`
}

type partialJob struct {
	Owner            string    `json:"owner,omitempty"`
	Priority         int       `json:"priority,omitempty"`
	DurabilityReason string    `json:"durability_reason,omitempty"`
	Node             string    `json:"node"`
	CreatedAt        time.Time `json:"created_at"`
	Name             string    `json:"name,omitempty"`
	Run              string    `json:"run,omitempty"`
	Labels           []string  `json:"labels,omitempty"`
	Retries          int       `json:"retries,omitempty"`
}

func partialLineOf(line int64, j *api.Job) *partialLine {
	return &partialLine{Line: line, ID: j.ID, State: j.State, Durability: j.Durability, Partial: true, Job: partialJob{
		Owner: j.Owner, Priority: j.Priority, DurabilityReason: j.DurabilityReason, Node: j.Node, CreatedAt: j.CreatedAt,
		Name: j.Name, Run: j.Run, Labels: j.Labels, Retries: j.Retries,
	}}
}
