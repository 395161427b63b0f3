// Package wire converts between the types of package jobs and their form in the API.
//
// It encodes the calls of hash workers by hand, because encoding/json dominated the cost of a remote job. The
// benchmarks of this package compare the two, as does BenchmarkReportDecode in package server.
// The output is the JSON of the types in web/api. The hand-written decoder accepts only exactly that
// output. Any other input, such as one with a space, an escape, another order or an unknown member, goes
// to encoding/json. So the package accepts and rejects the same input as encoding/json does.
//
// The files are:
//
//	wire.go              the requests and replies of hash workers
//	codec.go             their encoder and decoder
//	job.go               a job and a pause, as the API shows them
//	limitstatus.go       a kind's limit
//	timing.go, usage.go  the headers in which workers report the times and resources of attempts
//	refusedgroups.go     the groups that have a refused line in a batch
package wire

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"workmanager/jobs"
	"workmanager/web/api"
)

// The usual range of the encoded size of a report that has a hash value, and of a lease that starts at v1, the chain's
// first hash. These are not limits. They size buffers and slices, so that one allocation is usually enough.
const (
	smallReportBytes = 420
	largeReportBytes = 520
	smallLeaseBytes  = 270
	largeLeaseBytes  = 320
)

// AppendReportRequest appends an api.ReportRequest with the reports of batch that have the given indexes.
func AppendReportRequest(b []byte, w jobs.Worker, batch []jobs.Report, indexes []int) []byte {
	c := codec{b: slices.Grow(b, (1+len(indexes))*largeReportBytes)}
	worker := Worker(w)
	c.literal(`{"worker":`)
	c.worker(&worker)
	c.list(`,"reports":`, len(indexes), func(i int) {
		r := batch[indexes[i]]
		r.Rate = clampRate(r.Rate)
		if r.Kind == jobs.ReportFailure {
			r.Err = cleanError(r.Err)
		} else {
			r.Err = ""
		}
		if len(r.Rungs) == 0 {
			r.RungsFrom = 0
		}
		c.report(&r)
	})
	c.literal(`}`)
	return c.b
}

// ReadReportRequest decodes the output of AppendReportRequest, and does not validate the values. If ok is
// false, text has another form. It may still be valid, so the caller must try encoding/json.
func ReadReportRequest(text []byte) (worker api.Worker, batch []jobs.Report, ok bool) {
	c := codec{b: text, isDecoding: true}
	batch = make([]jobs.Report, 0, len(text)/smallReportBytes)
	c.literal(`{"worker":`)
	c.worker(&worker)
	c.list(`,"reports":`, 0, func(i int) {
		batch = append(batch, jobs.Report{})
		c.report(&batch[i])
	})
	c.literal(`}`)
	return worker, batch, c.isComplete() && len(batch) <= api.MaxReports
}

// AppendReportReply appends r, with verdicts in place of r.Verdicts.
func AppendReportReply(b []byte, verdicts []jobs.Verdict, r api.ReportReply) []byte {
	c := codec{b: slices.Grow(b, (64+len(verdicts))*len(`"kept",`))}
	c.reportReply(&verdicts, &r)
	return c.b
}

// ReadReportReply decodes the reply to the given number of reports. It returns the verdicts separately,
// and r.Verdicts is nil.
func ReadReportReply(text []byte, reports int) (verdicts []jobs.Verdict, r api.ReportReply, err error) {
	c := codec{b: text, isDecoding: true}
	verdicts = make([]jobs.Verdict, 0, reports)
	c.reportReply(&verdicts, &r)
	if c.isComplete() && len(verdicts) == reports {
		return verdicts, r, nil
	}
	r = api.ReportReply{}
	if err := json.NewDecoder(bytes.NewReader(text)).Decode(&r); err != nil {
		return nil, r, err
	}
	if len(r.Verdicts) != reports {
		return nil, r, fmt.Errorf("%d verdicts on %d reports", len(r.Verdicts), reports)
	}
	verdicts = verdicts[:0]
	for _, name := range r.Verdicts {
		v := slices.Index(verdictNames, name+`"`)
		if v < 0 {
			return nil, r, fmt.Errorf("unknown verdict %q", name)
		}
		verdicts = append(verdicts, jobs.Verdict(v))
	}
	r.Verdicts = nil
	return verdicts, r, nil
}

// AppendLeaseReply appends r, with leases in place of r.Leases.
func AppendLeaseReply(b []byte, leases []jobs.Lease, r api.LeaseReply) []byte {
	c := codec{b: slices.Grow(b, (1+len(leases))*largeLeaseBytes)}
	c.leaseReply(&leases, &r)
	return c.b
}

// ReadLeaseReply decodes the reply to a request for leases. It returns the leases separately, and r.Leases
// is nil.
func ReadLeaseReply(text []byte) (leases []jobs.Lease, r api.LeaseReply, err error) {
	c := codec{b: text, isDecoding: true}
	leases = make([]jobs.Lease, 0, len(text)/smallLeaseBytes)
	c.leaseReply(&leases, &r)
	if !c.isComplete() {
		r = api.LeaseReply{}
		if err := json.NewDecoder(bytes.NewReader(text)).Decode(&r); err != nil {
			return nil, r, err
		}
		leases = make([]jobs.Lease, len(r.Leases))
		for i := range r.Leases {
			if leases[i], err = leaseOf(&r.Leases[i]); err != nil {
				return nil, r, fmt.Errorf("read the lease of job %s: %w", r.Leases[i].ID, err)
			}
		}
		r.Leases = nil
	}
	for i := range leases {
		leases[i].TTL = time.Duration(r.TTL * float64(time.Second))
	}
	return leases, r, nil
}

// ReadAll reads a body to its end. length is its Content-Length, or -1 if that is unknown.
func ReadAll(r io.Reader, length int64) ([]byte, error) {
	var b bytes.Buffer
	b.Grow(int(max(0, min(length, maxPreallocation))) + bytes.MinRead) // ReadFrom grows a buffer that has less than MinRead free
	if _, err := b.ReadFrom(r); err != nil {
		return nil, err
	}
	return b.Bytes(), nil
}

// maxPreallocation bounds the memory that ReadAll allocates before the bytes have arrived.
const maxPreallocation = 1 << 20

func (c *codec) worker(w *api.Worker) {
	c.text(`{"name":`, &w.Name, required)
	c.text(`,"instance":`, &w.Instance, required)
	number(c, `,"cores":`, &w.Cores, required)
	number(c, `,"lanes":`, &w.Lanes, required)
	c.float(`,"rate":`, &w.Rate, required)
	c.text(`,"kernel":`, &w.Kernel, optional)
	c.text(`,"version":`, &w.Version, optional)
	c.literal(`}`)
}

func (c *codec) report(r *jobs.Report) {
	c.id(`{"id":"`, &r.ID)
	c.id(`","boot":"`, &r.Fence.Boot)
	number(c, `","fence":`, &r.Fence.N, required)
	c.hex(`,"v1":"`, r.V1[:])
	number(c, `","iterations":`, &r.Iterations, required)
	enum(c, `,"kind":"`, reportKindNames, &r.Kind)
	number(c, `,"done":`, &r.Progress.Done, required)
	if r.Progress.Done > 0 {
		c.hex(`,"value":"`, r.Progress.Value[:])
		c.literal(`"`)
	}
	c.float(`,"rate":`, &r.Rate, optional)
	c.text(`,"error":`, &r.Err, optional)
	c.text(`,"ticket":`, &r.Ticket, optional)
	number(c, `,"rungs_from":`, &r.RungsFrom, optional)
	c.rungs(`,"rungs":`, &r.Rungs)
	c.literal(`}`)
}

func (c *codec) rungs(name string, r *jobs.Rungs) {
	var text string
	if !c.isDecoding && len(*r) > 0 {
		b, _ := r.MarshalText() // never fails
		text = string(b)
	}
	c.text(name, &text, optional)
	if c.isDecoding && text != "" && r.UnmarshalText([]byte(text)) != nil {
		c.fail()
	}
}

func (c *codec) reportReply(verdicts *[]jobs.Verdict, r *api.ReportReply) {
	c.list(`{"verdicts":`, len(*verdicts), func(i int) {
		if c.isDecoding {
			*verdicts = append(*verdicts, 0)
		}
		enum(c, `"`, verdictNames, &(*verdicts)[i])
	})
	c.texts(`,"nodes":`, &r.Nodes)
	c.instructions(&r.Instructions)
	c.literal(`}`)
}

func (c *codec) leaseReply(leases *[]jobs.Lease, r *api.LeaseReply) {
	c.list(`{"leases":`, len(*leases), func(i int) {
		if c.isDecoding {
			*leases = append(*leases, jobs.Lease{})
		}
		c.lease(&(*leases)[i])
	})
	c.float(`,"ttl":`, &r.TTL, required)
	c.texts(`,"nodes":`, &r.Nodes)
	r.Apart = c.optionalLiteral(`,"apart":true`, r.Apart)
	c.instructions(&r.Instructions)
	c.literal(`}`)
}

func (c *codec) instructions(o *api.Instructions) {
	o.Drain = c.optionalLiteral(`,"drain":true`, o.Drain)
	c.float(`,"idle":`, &o.Idle, optional)
	c.text(`,"quarantined":`, &o.Quarantined, optional)
}

// lease encodes or decodes a lease. The member "value" is omitted if the lease starts at v1, the chain's first hash.
func (c *codec) lease(l *jobs.Lease) {
	c.id(`{"id":"`, &l.ID)
	c.id(`","boot":"`, &l.Fence.Boot)
	number(c, `","fence":`, &l.Fence.N, required)
	c.hex(`,"v1":"`, l.V1[:])
	number(c, `","iterations":`, &l.Iterations, required)
	number(c, `,"done":`, &l.Start.Done, required)
	if c.optionalLiteral(`,"value":"`, l.Start.Done > 1) {
		c.hex("", l.Start.Value[:])
		c.literal(`"`)
	} else if c.isDecoding {
		l.Start.Value = l.V1
	}
	number(c, `,"keep":`, &l.Keep, optional)
	c.text(`,"ticket":`, &l.Ticket, optional)
	c.literal(`}`)
}

// leaseOf converts a lease from its API form.
func leaseOf(l *api.Lease) (out jobs.Lease, err error) {
	if out.ID, err = jobs.ParseID(l.ID); err != nil {
		return out, err
	}
	if out.Fence.Boot, err = jobs.ParseID(l.Boot); err != nil {
		return out, err
	}
	if out.V1, err = jobs.ParseValue(l.V1); err != nil {
		return out, err
	}
	out.Fence.N, out.Iterations, out.Keep, out.Ticket = l.Fence, l.Iterations, l.Keep, l.Ticket
	out.Start = jobs.Progress{Done: l.Done, Value: out.V1}
	if l.Value != "" {
		out.Start.Value, err = jobs.ParseValue(l.Value)
	}
	return out, err
}

// Worker converts the description of a worker to its API form.
func Worker(w jobs.Worker) api.Worker {
	return api.Worker{
		Name: w.Name, Instance: w.Instance, Cores: w.Cores, Lanes: w.Lanes, Rate: clampRate(w.Rate), Kernel: w.Kernel, Version: w.Version,
	}
}

// clampRate limits a rate to the range from 0 to jobs.MaxRate. JSON has no NaN or infinity.
func clampRate(rate float64) float64 {
	if math.IsNaN(rate) || rate < 0 {
		return 0
	}
	return min(rate, jobs.MaxRate)
}

// cleanError makes a job's error valid UTF-8, not empty, and no longer than a node accepts.
func cleanError(s string) string {
	s = strings.ToValidUTF8(s, "?")
	if s == "" {
		return "no reason given"
	}
	for n := jobs.MaxErrBytes; len(s) > jobs.MaxErrBytes; n-- {
		if utf8.RuneStart(s[n]) {
			s = s[:n]
		}
	}
	return s
}

// The JSON strings of the report kinds and the verdicts. Each has its closing quote, so that none is a
// prefix of another.
var (
	reportKindNames = []string{
		jobs.ReportProgress: api.ReportProgress + `"`, jobs.ReportValue: api.ReportValue + `"`,
		jobs.ReportFailure: api.ReportFailure + `"`, jobs.ReportHandBack: api.ReportHandBack + `"`,
	}
	verdictNames = []string{
		jobs.Kept: api.VerdictKept + `"`, jobs.Lost: api.VerdictLost + `"`, jobs.Withdrawn: api.VerdictWithdrawn + `"`,
	}
)
