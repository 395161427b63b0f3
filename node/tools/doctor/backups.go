package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/node"
	"workmanager/node/internal/display"
	"workmanager/node/service/status"
	"workmanager/web/api"
)

const (
	// DefaultBackupDir is where workmanager-backup.service writes.
	DefaultBackupDir = "/var/backups/workmanager"

	backupFix = "run 'systemctl start workmanager-backup' or your own backup command; 'journalctl -u workmanager-backup' shows why a backup failed"
)

// checkBackups checks the backups on this machine, and the last backup that each node reports. It omits the former if
// the nodes report the same.
func (d *doctor) checkBackups(ctx context.Context, statuses []api.Status) {
	local, madeAt := d.inspectBackupDir(ctx, d.BackupDir, d.IsBackupDirSet, time.Now())
	isSuperseded := local.State == Skip && len(statuses) > 0
	isRepeated := slices.ContainsFunc(statuses, func(st api.Status) bool {
		return st.LastBackupAt != nil && st.LastBackupAt.Unix() == madeAt.Unix() && backupState(st.Now.Sub(madeAt)) == Warn
	})
	if !isSuperseded && !isRepeated {
		d.findings = append(d.findings, local)
	}

	for _, st := range statuses {
		if st.LastBackupAt == nil {
			d.add("backups", Skip, "", "node %s has recorded no backup", st.Node)
			continue
		}
		age := max(st.Now.Sub(*st.LastBackupAt), 0)
		d.add("backups", backupState(age), "on node "+st.Node+", "+backupFix, "the last backup of node %s is %s old", st.Node, display.Duration(age))
	}
}

func backupState(age time.Duration) string {
	if age > status.MaxBackupAge {
		return Warn
	}
	return OK
}

// inspectBackupDir judges the age, size and completeness of the backups in a directory. If the finding is about the age of
// a backup, madeAt is when that was made.
//
// isSet reports whether the user named the directory. If not, dir is the default and need not exist; and if the node's
// last backup went to a stream or to another directory, only the age of that backup is checked. The same holds if dir has
// a complete backup that the data directory does not record, since it may be of another database.
func (d *doctor) inspectBackupDir(ctx context.Context, dir string, isSet bool, now time.Time) (_ Finding, madeAt time.Time) {
	list, err := node.ListBackups(ctx, dir)
	last := store.LastBackup(d.DataDir)
	// isElsewhere means that the node's last backup is not in dir.
	isElsewhere := !last.IsZero() && !slices.ContainsFunc(list, func(b node.BackupFile) bool { return !b.MadeAt.Before(last) })
	hasUnrecorded := !last.IsZero() && slices.ContainsFunc(list, func(b node.BackupFile) bool { return b.Complete && b.MadeAt.After(last) })
	switch {
	case hasUnrecorded, !isSet && isElsewhere:
		age := max(now.Sub(last), 0)
		return newFinding("backups", backupState(age), backupFix, "the last backup of %s is %s old", d.DataDir, display.Duration(age)), last
	case !isSet && errors.Is(err, fs.ErrNotExist):
		return newFinding("backups", Skip, "", "%s does not exist, and no --backup-dir was given", dir), time.Time{}
	case !isSet && errors.Is(err, fs.ErrPermission):
		return newFinding("backups", Skip, "", "%s is readable only by root and the node's user", dir), time.Time{}
	case err != nil:
		return newFinding("backups", Fail, "set --backup-dir to the --out directory of 'workmanager backup'", "%v", err), time.Time{}
	case len(list) == 0:
		return newFinding("backups", Warn, backupFix, "%s has no backups", dir), time.Time{}
	}

	var bytes int64
	newest := list[0]
	for _, b := range list {
		bytes += b.Bytes
		if !b.MadeAt.Before(newest.MadeAt) {
			newest = b
		}
	}

	what := fmt.Sprintf("%s has %s in %s", dir, jobs.Plural(len(list), "backup"), humanize.IBytes(uint64(bytes)))
	if !newest.Complete {
		return newFinding("backups", Warn, backupFix, "%s; the newest, %s, is incomplete", what, newest.Path), time.Time{}
	}
	age := max(now.Sub(newest.MadeAt), 0)
	return newFinding("backups", backupState(age), backupFix, "%s; the newest is %s old", what, display.Duration(age)), newest.MadeAt
}
