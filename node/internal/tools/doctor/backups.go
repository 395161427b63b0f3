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
	"workmanager/node/status"
	"workmanager/web/api"
)

const (
	// DefaultBackupDir is where workmanager-backup.service writes.
	DefaultBackupDir = "/var/backups/workmanager"

	backupFix = "run 'systemctl start workmanager-backup' or your own backup command; 'journalctl -u workmanager-backup' shows why a backup failed"
)

// checkBackups checks the age, size and completeness of the backups in a directory. isSet reports whether the user named
// the directory. If not, dir is the default and need not exist; and if the node's last backup went to a stream or to
// another directory, only the age of that backup is checked. The same holds if dir has a complete backup that the
// data directory does not record, since it may be of another database.
func (d *doctor) checkBackups(ctx context.Context, dir string, isSet bool, now time.Time) {
	list, err := node.ListBackups(ctx, dir)
	last := store.LastBackup(d.DataDir)
	// isElsewhere means that the node's last backup is not in dir.
	isElsewhere := !last.IsZero() && !slices.ContainsFunc(list, func(b node.BackupFile) bool { return !b.MadeAt.Before(last) })
	hasUnrecorded := !last.IsZero() && slices.ContainsFunc(list, func(b node.BackupFile) bool { return b.Complete && b.MadeAt.After(last) })
	switch {
	case hasUnrecorded, !isSet && isElsewhere:
		state, age := OK, max(now.Sub(last), 0)
		if age > status.MaxBackupAge {
			state, d.oldBackupAt = Warn, last
		}
		d.add("backups", state, backupFix, "the last backup of %s is %s old", d.DataDir, display.Duration(age))
		return
	case !isSet && errors.Is(err, fs.ErrNotExist):
		d.add("backups", Skip, "", "%s does not exist, and no --backup-dir was given", dir)
		return
	case !isSet && errors.Is(err, fs.ErrPermission):
		d.add("backups", Skip, "", "%s is readable only by root and the node's user", dir)
		return
	case err != nil:
		d.add("backups", Fail, "set --backup-dir to the --out directory of 'workmanager backup'", "%v", err)
		return
	}
	if len(list) == 0 {
		d.add("backups", Warn, backupFix, "%s has no backups", dir)
		return
	}
	var bytes int64
	newest := list[0]
	for _, b := range list {
		if bytes += b.Bytes; !b.MadeAt.Before(newest.MadeAt) {
			newest = b
		}
	}
	what := fmt.Sprintf("%s has %s in %s", dir, jobs.Plural(len(list), "backup"), humanize.IBytes(uint64(bytes)))
	switch age := max(now.Sub(newest.MadeAt), 0); {
	case !newest.Complete:
		d.add("backups", Warn, backupFix, "%s; the newest, %s, is incomplete", what, newest.Path)
	case age > status.MaxBackupAge:
		d.oldBackupAt = newest.MadeAt
		d.add("backups", Warn, backupFix, "%s; the newest is %s old", what, display.Duration(age))
	default:
		d.add("backups", OK, "", "%s; the newest is %s old", what, display.Duration(age))
	}
}

// checkReportedBackups checks the age of the last backup that each node reports. Its findings replace
// the finding of checkBackups if the directory was skipped, or if both would warn of the same backup.
func (d *doctor) checkReportedBackups(statuses []api.Status) {
	i := slices.IndexFunc(d.findings, func(f Finding) bool { return f.Check == "backups" })
	isRepeated := slices.ContainsFunc(statuses, func(st api.Status) bool {
		return st.LastBackupAt != nil && st.LastBackupAt.Unix() == d.oldBackupAt.Unix() && st.Now.Sub(d.oldBackupAt) > status.MaxBackupAge
	})
	isSuperseded := len(statuses) > 0 && i >= 0 && d.findings[i].State == Skip
	if isRepeated || isSuperseded {
		d.findings = slices.Delete(d.findings, i, i+1)
	}

	for _, st := range statuses {
		if st.LastBackupAt == nil {
			d.add("backups", Skip, "", "node %s has recorded no backup", st.Node)
			continue
		}
		state, age := OK, max(st.Now.Sub(*st.LastBackupAt), 0)
		if age > status.MaxBackupAge {
			state = Warn
		}
		d.add("backups", state, "on node "+st.Node+", "+backupFix, "the last backup of node %s is %s old", st.Node, display.Duration(age))
	}
}
