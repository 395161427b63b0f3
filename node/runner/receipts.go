package runner

import (
	"os"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"workmanager/jobs"
	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/rules"
)

// maxOriginalBytes and maxTotalOriginalBytes bound the size of one file in Receipts.originals, and of all of them.
const maxOriginalBytes, maxTotalOriginalBytes = 64 << 10, 16 << 20

// Receipts tracks which job returned each file from a host, in this or an earlier invocation of the command.
type Receipts struct {
	ledger    *ledger
	isCurrent func(jobs.ID) bool // see currentJobs

	// mu guards the rest. It is held while a job's files are renamed into place, so that no other job replaces them
	// unnoticed.
	mu     sync.Mutex
	byName map[string]receipt // nil until the journal is read
	byJob  map[journal.Hash][]string
	// originals holds the contents of small files of unknown origin that a job has replaced without a backup. If a second
	// job returns the same name, the original was not an old result (it may have been a table header), and is saved as a backup.
	originals     map[string][]byte
	originalBytes int64
}

// receipt describes the latest file that was returned under a name.
type receipt struct {
	job         journal.Hash
	id          jobs.ID
	role        journal.Role
	size, mtime int64
}

// matches reports whether a file is unchanged. It ignores the ctime, which the rename into place changes after the
// receipt is written.
func (r receipt) matches(now journal.Stamp) bool {
	return now.Exists() && !now.IsDir && now.Size == r.size && now.Mtime == r.mtime
}

// Lock locks r, and loads the receipts from the journal on first use.
func (r *Receipts) Lock() (unlock func()) {
	r.mu.Lock()
	if r.byName != nil {
		return r.mu.Unlock
	}
	r.byName, r.byJob = map[string]receipt{}, map[journal.Hash][]string{}
	r.originals = map[string][]byte{}
	if r.ledger.journal != nil {
		r.ledger.journal.EachReceipt(r.enter)
	}
	return r.mu.Unlock
}

// enter adds the files of a Receipt record to byName and byJob.
func (r *Receipts) enter(record *journal.Record) {
	for _, f := range record.Files {
		if last, ok := r.byName[f.Name]; !ok || last.job != record.Job {
			r.byJob[record.Job] = append(r.byJob[record.Job], f.Name)
		}
		r.byName[f.Name] = receipt{record.Job, record.ID, f.Role, f.Stamp.Size, f.Stamp.Mtime}
	}
}

// Add records files that an attempt is about to rename into place. started is the attempt's record. r is locked.
func (r *Receipts) Add(started *journal.Record, files []journal.File) error {
	records := journal.Receipts(started, files)
	for i := range records {
		r.enter(&records[i])
	}
	if len(records) == 0 {
		return nil
	}
	return r.ledger.append(records...)
}

// Unchanged returns the files with one of the roles that have not changed since the job returned them. r is locked.
func (r *Receipts) Unchanged(job journal.Hash, roles ...journal.Role) map[string]bool {
	names := map[string]bool{}
	for _, name := range r.byJob[job] {
		last := r.byName[name]
		if last.job == job && slices.Contains(roles, last.role) && last.matches(journal.Stat(name)) {
			names[name] = true
		}
	}
	return names
}

// HoldOriginal saves in memory the content of a file that is about to be replaced, if it fits the size limits. r is locked.
func (r *Receipts) HoldOriginal(name string) {
	size := journal.Stat(name).Size
	if size > maxOriginalBytes || r.originalBytes+size > maxTotalOriginalBytes {
		return
	}
	if content, err := os.ReadFile(name); err == nil {
		r.originals[name] = content
		r.originalBytes += size + int64(len(name))
	}
}

// RestoreOriginal writes the content that HoldOriginal saved, if anything, to a backup. r is locked.
func (r *Receipts) RestoreOriginal(name string) error {
	content, ok := r.originals[name]
	if !ok {
		return nil
	}
	delete(r.originals, name)
	return os.WriteFile(backupName(name), content, 0o666)
}

// ReturnedEarlier returns the unchanged files with one of the roles that hosts have returned for a job.
func (r *Receipts) ReturnedEarlier(j *JobSpec, roles ...journal.Role) map[string]bool {
	if len(j.Returns) == 0 {
		return nil
	}
	defer r.Lock()()
	return r.Unchanged(j.Hash, roles...)
}

// RemoveReturned removes files that a job has returned, and any directories matching its patterns that become empty.
func RemoveReturned(j *JobSpec, names map[string]bool) {
	for name := range names {
		if os.Remove(name) != nil { // the directory may be read-only
			continue
		}
		for dir := filepath.Dir(name); isReturnedDir(j, dir); dir = filepath.Dir(dir) {
			if unix.Rmdir(dir) != nil { // not empty, or a link
				break
			}
		}
	}
}

func isReturnedDir(j *JobSpec, dir string) bool {
	return slices.ContainsFunc(j.Returns, func(p fileglob.Pattern) bool { return p.Matches(dir) })
}

// FindOccupant reports which job, if any, returned the existing file with the given name. r is locked.
func (r *Receipts) FindOccupant(job journal.Hash, name string, now journal.Stamp) rules.Occupant {
	last, isKnown := r.byName[name]
	switch isUnchanged := isKnown && last.matches(now); {
	case isUnchanged && last.job != job && r.isCurrent(last.id):
		return rules.OfCurrentJob
	case isUnchanged && last.job != job:
		return rules.OfOtherJob
	case isUnchanged && last.role != journal.Returned:
		return rules.OfSameJob
	}
	return rules.OfUnknown
}
