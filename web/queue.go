package web

import (
	"context"
	"io"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// Queue has the writes of clients. Every method commits before it returns, is safe for
// concurrent use and safe to repeat.
type Queue interface {
	// Enqueue makes the jobs durable, all that it can in one commit, and
	// returns one outcome a job, in their order. The error is for the whole
	// batch: nothing of it was written.
	Enqueue(ctx context.Context, batch []jobs.Job, ack jobs.Ack) ([]jobs.Outcome, error)
	// Cancel withdraws jobs; with purge it erases v1, checkpoint and value too.
	Cancel(ctx context.Context, ids []jobs.ID, purge bool, ack jobs.Ack) ([]jobs.Outcome, error)
	// Retry opens failed jobs again. One that was opened so before is answered as
	// it is; the outcome of any other that has not failed is an error.
	Retry(ctx context.Context, ids []jobs.ID, ack jobs.Ack) ([]jobs.Outcome, error)
	// HandOut hands out the oldest results for one answer, each once, and says how
	// durable that is. The same key, if not empty, gets the same results again.
	HandOut(ctx context.Context, top int, key string) (HandOut, error)
}

// HandOut is results on their way to one client. Nobody else gets them before
// Settle is called, which must be done once: with true if the answer was written
// whole, else they are handed out again.
type HandOut struct {
	Results    []jobs.Result
	Durability jobs.Durability
	Settle     func(written bool)
}

// Reader has the reads of clients.
type Reader interface {
	// Job returns one job. With a wait it returns when the job has ended or the
	// wait is over, whichever is first.
	Job(ctx context.Context, id jobs.ID, wait time.Duration) (jobs.View, error)
	// JobReplicated is Job, but that the wait is for both nodes to have the job on
	// their disks.
	JobReplicated(ctx context.Context, id jobs.ID, wait time.Duration) (jobs.View, error)
	// Jobs returns a page of jobs.
	Jobs(ctx context.Context, q jobs.ListQuery) (jobs.List, error)
	// Pull returns the newest results, newest first, and changes nothing.
	Pull(ctx context.Context, top int) ([]jobs.Result, error)
	// Results returns the results behind a cursor, oldest first.
	Results(ctx context.Context, q jobs.ResultsQuery) (jobs.Results, error)
}

// Leaser serves workers in other processes. The first two methods are those of
// worker.Source; all are safe for concurrent use.
type Leaser interface {
	Lease(ctx context.Context, w jobs.Worker, c jobs.Capacity) ([]jobs.Lease, error)
	Report(ctx context.Context, w jobs.Worker, batch []jobs.Report) ([]jobs.Verdict, error)
	// Orders returns the orders for the worker, sent with each answer.
	Orders(w jobs.Worker) jobs.Orders
	// Nodes returns the URLs of both nodes, as far as they are known, and whether
	// the two do not reach each other: each may have work that the other knows
	// nothing of.
	Nodes() (urls []string, apart bool)
}

// Fleet is the scheduler's side of the API.
type Fleet interface {
	// Fleet returns what the scheduler owns, with its last decisions.
	Fleet(ctx context.Context) (api.FleetStatus, error)
	// Order takes an operator's order: to drain or terminate an instance, or to
	// pause or resume launches. It is safe to repeat.
	Order(ctx context.Context, do, instance string) error
	// Decided returns a channel that is closed with the next decision of the
	// scheduler, also with one to do nothing.
	Decided() <-chan struct{}
}

// Quarantiner manages the quarantined workers of the pair.
type Quarantiner interface {
	// QuarantineList returns them, and whether both nodes hold the same.
	QuarantineList(ctx context.Context) (api.QuarantineList, error)
	// OrderQuarantine takes an operator's order: to quarantine a worker or to lift
	// that. by is the operator's name, "" without authentication. It is safe to
	// repeat, but that a quarantine which is not there cannot be lifted.
	OrderQuarantine(ctx context.Context, do, worker, by, reason string) error
}

// StatusReporter returns the status of the node. It answers in well under a
// millisecond, however many jobs there are.
type StatusReporter interface {
	Status(ctx context.Context) (api.Status, error)
}

// Tasks keeps and hands out jobs of users' own kinds. Every write commits before it
// returns. The context of a request limits a client to its own jobs: see jobs.WithView.
type Tasks interface {
	// Receive stores a body of at most Limits.InputBytes. The caller must release it.
	Receive(ctx context.Context, body io.Reader) (jobs.Upload, error)
	// ReceiveOutput is Receive for the output of a lease, within the quota of the job's owner.
	ReceiveOutput(ctx context.Context, ticket string, body io.Reader) (jobs.Upload, error)
	// Keep holds an upload for its sender for an hour, so that it can be a file of a job;
	// again if it was kept before.
	Keep(ctx context.Context, u jobs.Upload) error
	// Hold returns a content that the caller has sent, or that a job of its names. The
	// caller must release it. The error, of jobs.CodeNotUploaded, is the same for one that
	// does not exist and one that is another's.
	Hold(ctx context.Context, sum jobs.Value) (jobs.Upload, error)
	// Adopt takes files that a worker of the node's own user has put into its inbox, by
	// their names there, without a copy. Most nodes have no inbox. It returns an error or an
	// upload for each, which the caller must release.
	Adopt(ctx context.Context, names []string) ([]jobs.Upload, []error)
	// Submit makes the jobs durable, and returns one outcome a job. It does not
	// release their inputs.
	Submit(ctx context.Context, batch []jobs.Order, ack jobs.Ack) ([]jobs.Outcome, error)
	// Lease hands out the next job of a kind that the worker can do, or of any kind if
	// there is none in the query; nil if there is none within the wait.
	Lease(ctx context.Context, q jobs.LeaseQuery) (*jobs.TaskLease, error)
	// LeaseJob gives one job to a worker. Outcome.Ticket is "" if it cannot be had: it has
	// ended, or another worker has it.
	LeaseJob(ctx context.Context, id jobs.ID, worker string, ttl time.Duration) (jobs.Outcome, error)
	// Leased returns the job of a ticket, as long as its lease lasts.
	Leased(ctx context.Context, ticket string) (jobs.TaskLease, error)
	// File opens a file of the job of a ticket, as long as its lease lasts. The caller must
	// close the body.
	File(ctx context.Context, ticket string, sum jobs.Value) (jobs.File, error)
	// Renew extends a lease to ttl from now; done is the progress from 0 to 1, or
	// negative if unknown. It fails once the job is not this worker's any more.
	Renew(ctx context.Context, ticket string, ttl time.Duration, done float64) (jobs.TaskLease, error)
	// Report takes what workers say of their jobs, and returns one outcome each. It does
	// not release the outputs. All of it is safe to repeat.
	Report(ctx context.Context, reports []jobs.TaskReport) ([]jobs.Outcome, error)
	// RefuseOutput acts on the error of storing the output of a lease, and returns the error for
	// the worker. An output that is too large fails its job. If there is no room, the job fails
	// after jobs.MaxOutputWait. size is negative if it is unknown.
	RefuseOutput(ctx context.Context, ticket string, size int64, why error) error
	// Input, Output and Messages open what was sent in, what was given back, and the
	// end of what the program said. The caller must close the body.
	Input(ctx context.Context, id jobs.ID) (jobs.File, error)
	Output(ctx context.Context, id jobs.ID) (jobs.File, error)
	Messages(ctx context.Context, id jobs.ID) (jobs.File, error)
	// DropOutputs deletes the outputs of completed jobs, which stay, and returns how many
	// there were. It is safe to repeat.
	DropOutputs(ctx context.Context, ids []jobs.ID) (int, error)
}
