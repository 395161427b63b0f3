package pairtest

import (
	"bytes"
	"crypto/sha512"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/space"
)

const (
	largeBlob  = blobstore.MediumBytes + 1 // a file, which is fetched beside the feed
	mediumBlob = 20_000                    // as an input, like smallBlob within a limit; otherwise a file
	smallBlob  = 100                       // stored and replicated with its row
	leaseTTL   = 3 * time.Second
)

// programJob is the clients' record of a job. Each job has a separate kind.
type programJob struct {
	id            jobs.ID
	kind          string
	input, output []byte

	isAccepted   bool // it must not be lost
	isOnBoth     bool // the submit was answered "both"
	hasOutput    bool // it must end as completed, with its output
	outputOnBoth bool // the output was answered "both"
	mayCancel    bool // a client has tried to cancel it
	mayPurge     bool
	mayExpire    bool // a client has tried to delete its output
	mayFail      bool // a worker has reported a failure, or lost a lease
}

func (j *programJob) String() string { return j.kind }

func blobSum(blob []byte) jobs.Value { return sha512.Sum512(blob) }

// newBlob returns a blob that differs from all others.
func (p *virtualPair) newBlob(size int) []byte {
	p.blobs++
	return fmt.Appendf(nil, "%0*d", size, p.blobs)
}

// newJob returns a job with a large input and a large output, without submitting it.
func (p *virtualPair) newJob() *programJob {
	kind := fmt.Sprint("job", len(p.jobs))
	j := &programJob{id: jobs.KeyID("", "", kind), kind: kind, input: p.newBlob(largeBlob), output: p.newBlob(largeBlob)}
	p.jobs = append(p.jobs, j)
	return j
}

// submitNew submits a new job, which must be accepted.
func (n *virtualNode) submitNew() *programJob {
	j := n.p.newJob()
	n.p.must(n.submit(j))
	return j
}

func (n *virtualNode) submit(j *programJob) error {
	input, err := n.tasks.Blobs.Receive(n.p.ctx, bytes.NewReader(j.input))
	if err != nil {
		return err
	}
	return n.submitUpload(j, input)
}

// submitUpload submits a job whose input was uploaded before, and releases the upload.
func (n *virtualNode) submitUpload(j *programJob, input jobs.Upload) error {
	defer synctest.Wait()
	defer input.Release()
	out, err := single(n.tasks.Dispatcher.Submit(n.p.ctx, []jobs.TaskSpec{{ID: j.id, Action: jobs.Action{Kind: j.kind}, Input: input}}, jobs.AckDefault))
	n.p.logf("submit %s at %s: %+v, %v", j, n, out.Durability, err)
	if err == nil {
		j.isAccepted, j.isOnBoth = true, j.isOnBoth || out.Durability.Both
		n.checkBoth(j, out.Job, out.Durability)
	}
	return err
}

// single returns the outcome of a write to one job.
func single(out []jobs.Outcome, err error) (jobs.Outcome, error) {
	if err != nil {
		return jobs.Outcome{}, err
	}
	return out[0], out[0].Err
}

// lease leases j to a worker. It returns the ticket, or "" if the node gives none.
func (n *virtualNode) lease(j *programJob, worker string) string {
	defer synctest.Wait()
	l, err := n.tasks.Dispatcher.Lease(n.p.ctx, jobs.LeaseQuery{Kind: j.kind, Worker: worker, TTL: leaseTTL})
	n.mustUnlessStale(err)
	if l == nil {
		return ""
	}
	n.p.logf("lease %s at %s to %s: attempt %d", j, n, worker, l.Task.Attempt)
	input, err := readBlob(n.tasks.Blobs.Input(n.p.ctx, j.id))
	n.p.require(err == nil && bytes.Equal(input, j.input), "%s leased %s without its input: %v", n, j, err)
	return l.Ticket
}

// awaitLease waits until it can lease j.
func (n *virtualNode) awaitLease(j *programJob) (ticket string) {
	n.p.await(fmt.Sprintf("%s leases %s", n, j), func() bool {
		ticket = n.lease(j, "w")
		return ticket != ""
	})
	return ticket
}

// complete reports the output of j.
func (n *virtualNode) complete(j *programJob, ticket string) error {
	defer synctest.Wait()
	out, err := n.sendOutput(j, ticket)
	n.p.logf("complete %s at %s: %+v, %v", j, n, out.Durability, err)
	if err == nil {
		j.hasOutput, j.outputOnBoth = true, j.outputOnBoth || out.Durability.Both
		n.checkBoth(j, out.Job, out.Durability)
	}
	return err
}

// sendOutput is complete without the model, for any goroutine.
func (n *virtualNode) sendOutput(j *programJob, ticket string) (jobs.Outcome, error) {
	output, err := n.tasks.Blobs.Receive(space.WithPurpose(n.p.ctx, space.Output), bytes.NewReader(j.output))
	if err != nil {
		return jobs.Outcome{}, err
	}
	defer output.Release()
	return single(n.tasks.Dispatcher.Report(n.p.ctx, []jobs.TaskReport{{Ticket: ticket, Output: output}}))
}

// run leases and completes j.
func (n *virtualNode) run(j *programJob) { n.p.must(n.complete(j, n.awaitLease(j))) }

// fail reports a permanent failure of j.
func (n *virtualNode) fail(j *programJob, ticket string) error {
	defer synctest.Wait()
	j.mayFail = true
	_, err := single(n.tasks.Dispatcher.Report(n.p.ctx, []jobs.TaskReport{{Ticket: ticket, Error: "exit status 1", Final: true}}))
	n.p.logf("fail %s at %s: %v", j, n, err)
	return err
}

func (n *virtualNode) retry(j *programJob) error {
	defer synctest.Wait()
	_, err := single(n.queue.Retry(n.p.ctx, []jobs.ID{j.id}, jobs.AckDefault))
	n.p.logf("retry %s at %s: %v", j, n, err)
	return err
}

func (n *virtualNode) cancel(j *programJob) error {
	defer synctest.Wait()
	j.mayCancel = true
	v, err := n.client.Cancel(n.p.ctx, j.id, false, jobs.AckDefault)
	n.p.logf("cancel %s at %s: %s, %+v, %v", j, n, v.Rank, v.Durability, err)
	return err
}

func (n *virtualNode) purge(j *programJob) error {
	defer synctest.Wait()
	j.mayPurge = true
	_, err := single(n.queue.Cancel(n.p.ctx, []jobs.ID{j.id}, true, jobs.AckDefault))
	n.p.logf("purge %s at %s: %v", j, n, err)
	return err
}

func (n *virtualNode) dropOutput(j *programJob) error {
	defer synctest.Wait()
	j.mayExpire = true
	_, err := n.tasks.Blobs.DropOutputs(n.p.ctx, []jobs.ID{j.id})
	n.p.logf("drop the output of %s at %s: %v", j, n, err)
	return err
}

// row returns the row of j in effect at n (applied, and not waiting for blobs), or the zero Job.
func (n *virtualNode) row(j *programJob) jobs.Job {
	row, _, err := n.store.Job(n.p.ctx, j.id)
	n.p.must(err)
	return row
}

// view returns j as n shows it to a client.
func (n *virtualNode) view(j *programJob) jobs.View {
	v, err := n.queue.Job(n.p.ctx, j.id, 0)
	n.p.require(err == nil, "%s does not show %s: %v", n, j, err)
	return v
}

func isOpen(row jobs.Job) bool { return row.Kind != "" && !row.Ended() }

func readBlob(f jobs.File, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	defer f.Body.Close()
	return io.ReadAll(f.Body)
}

// neededBlob returns the blob that a node must have while row is in effect there, or nil.
func (j *programJob) neededBlob(row jobs.Job) []byte {
	switch {
	case isOpen(row):
		return j.input
	case row.Rank == jobs.Completed && !row.Purged && !row.Expired:
		return j.output
	}
	return nil
}

// checkBoth checks that a row reported by n as replicated ("both") is applied at the peer, with the blob.
func (n *virtualNode) checkBoth(j *programJob, row jobs.Job, d jobs.Durability) {
	if !d.Both || j.neededBlob(row) == nil || n.peer.stop == nil {
		return
	}
	theirs := n.peer.row(j)
	n.p.require(theirs.Kind != "" && (theirs.Rank >= row.Rank || theirs.Purged), "%s calls %s %s on both nodes, but %s does not have that row in effect", n, j, row.Rank, n.peer)
}

// checkFiles checks that each node has the file of every applied row, and no other file. No upload
// may be in progress.
func (p *virtualPair) checkFiles() {
	synctest.Wait()
	for _, n := range p.nodes() {
		if n.stop == nil {
			continue
		}
		allowed := map[string]bool{}
		for _, j := range slices.Concat(p.jobs, p.groupInputs) {
			row := n.row(j)
			if blob := j.neededBlob(row); len(blob) >= largeBlob {
				got, err := os.ReadFile(n.blobPath(blob))
				p.require(err == nil && bytes.Equal(got, blob), "%s is %s at %s without its file", j, row.Rank, n)
			}
			allowed[n.blobPath(j.neededBlob(row))] = true
			if row.Rank == jobs.Failed && !row.Purged || n.store.Replica.Parked(j.id) {
				allowed[n.blobPath(j.input)] = true
			}
			if n.store.Replica.ParkedResult(j.id) {
				allowed[n.blobPath(j.output)] = true
			}
		}
		files, err := filepath.Glob(filepath.Join(n.cfg.DataDir, "content", "??", "*"))
		p.must(err)
		for _, file := range files {
			p.require(allowed[file], "%s keeps a file that no job needs: %.16s", n, filepath.Base(file))
		}
	}
}

// checkOutput checks that both nodes serve the output of j.
func (p *virtualPair) checkOutput(j *programJob) {
	for _, n := range p.nodes() {
		got, err := readBlob(n.tasks.Blobs.Output(p.ctx, j.id))
		p.require(err == nil && bytes.Equal(got, j.output), "%s does not serve the output of %s: %v", n, j, err)
	}
}

// forgetLocalWrites records the loss of a disk: only writes acknowledged by both nodes must survive.
func (p *virtualPair) forgetLocalWrites() {
	for _, j := range p.jobs {
		j.isAccepted, j.hasOutput = j.isOnBoth, j.outputOnBoth
	}
}

// finish ends all faults, runs the open jobs, and checks how each job has ended.
func (p *virtualPair) finish() {
	p.settle()
	for i, j := range p.jobs {
		n := p.nodes()[i%2]
		p.await(fmt.Sprint(j, " ends"), func() bool {
			if ticket := n.lease(j, "last"); ticket != "" {
				p.must(n.complete(j, ticket))
			}
			return !isOpen(n.row(j))
		})
	}
	p.settle()
	p.checkReaders()
	for _, j := range p.jobs {
		switch row := p.x.row(j); {
		case row.Kind == "" || row.Missing && !row.Purged:
			p.require(!j.isAccepted, "%s was accepted and is lost", j)
		case row.Purged:
			p.require(j.mayPurge, "%s was purged by nobody", j)
		case row.Rank != jobs.Completed:
			p.require(!j.hasOutput, "%s was completed and is now %s", j, row.Rank)
			p.require(row.Rank == jobs.Failed && j.mayFail || row.Rank == jobs.Cancelled && j.mayCancel, "%s is %s without a cause: %s", j, row.Rank, row.Err)
		case row.Expired:
			p.require(j.mayExpire, "the output of %s has expired", j)
		default:
			p.checkOutput(j)
		}
	}
}
