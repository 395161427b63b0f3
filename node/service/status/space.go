package status

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"workmanager/jobs/space"
	"workmanager/jobs/store"
	"workmanager/web/api"
)

const (
	// heldNotice is how far the forecast looks ahead while nothing expires.
	heldNotice = 3 * day
	// MaxBackupAge is the age at which a backup is overdue. It exceeds the daily period of the systemd timer
	// plus the timer's random delay.
	MaxBackupAge = 30 * time.Hour
	// backupsAbandoned is the age of the last backup at which the forecast stops expecting another.
	backupsAbandoned = 14 * day
	// smallDatabase is the size below which a database within its share is not the cause of a full disk.
	smallDatabase = 1 << 30
	// walAllowance is the part of a suggested --max-store-bytes that is meant for the WAL.
	walAllowance = 64 << 20
)

// spaceInput has the facts from which forecastSpace decides.
type spaceInput struct {
	store.Usage
	sizes                   sizes
	limit                   int64         // what --max-store-bytes leaves beside the WAL; 0 without the flag
	age                     time.Duration // how far back the history reaches
	retention, minRetention time.Duration
	obstacle                string        // why no job is deleted early, or ""
	held                    string        // why retention does not stop the growth, or ""
	remedy                  string        // what ends that
	backupAge               time.Duration // of the last backup; 0 if there is none
	isPaired                bool
}

// forecastSpace returns a warning if the database has almost no room left, or will outgrow its room before
// retention levels it off. Otherwise it returns nil.
func forecastSpace(in spaceInput) *api.SpaceWarning {
	if in.Space.Total == 0 {
		return nil
	}
	used, share := float64(in.Used), float64(in.Share)
	room, bound := in.diskRoom(), "the disk"
	if in.limit > 0 && float64(in.limit) < room {
		room, bound = float64(in.limit), "--max-store-bytes"
	}
	low, high := in.sizes.growth()
	peak := in.peak(low, in.retention)
	if in.obstacle == "" {
		peak = min(peak, max(share, in.peak(low, in.minRetention)))
	}
	timeUntil := func(size float64) string { return formatEstimate((size - used) / high * day.Seconds()) }
	backupRoom := space.BackupFraction * float64(in.Space.Total)
	hasBackups := in.backupAge > 0 && in.backupAge < backupsAbandoned
	stopsBackups := hasBackups && used < backupRoom && backupRoom < min(peak, room)
	outgrowsRoom := low > 0 && peak > room && peak >= min(share, smallDatabase)
	isLarge := used >= share || outgrowsRoom

	problem := "the database holds " + formatBytes(used)
	switch {
	case in.Used > space.WarnBefore(int64(room)) && isLarge:
		problem += fmt.Sprintf(", and %s leaves room for %s more", bound, formatBytes(room-used))
	case outgrowsRoom:
		problem += fmt.Sprintf(", grows by %s a day, and will outgrow %s in about %s", formatBytes(high), bound, timeUntil(room))
	case stopsBackups:
		problem += fmt.Sprintf(" and grows by %s a day", formatBytes(high))
	case hasBackups && used >= backupRoom && in.backupAge > MaxBackupAge:
		problem += ", too much for backups to the same disk, and a backup is overdue"
	default:
		return nil
	}
	if stopsBackups {
		problem += "; backups to the same disk will fail in about " + timeUntil(backupRoom)
	}
	switch {
	case in.held != "":
		problem += "; retention cannot free space because " + in.held
	case in.obstacle != "":
		problem += "; no job is deleted early because " + in.obstacle
	case share > room:
		problem += "; other files leave it less than the fifth of the disk at which jobs are deleted early"
	}
	return &api.SpaceWarning{Code: spaceDatabase, Problem: problem, Advice: in.advice(high)}
}

// diskRoom returns the used bytes at which the disk counts as full.
func (in spaceInput) diskRoom() float64 {
	return float64(in.Space.DatabaseRoom(in.Used + in.Reusable))
}

// peak returns the size that the database reaches if it grows by daily bytes a day and keeps jobs for keep.
func (in spaceInput) peak(daily float64, keep time.Duration) float64 {
	ahead := max(keep-in.age, keep/10) // a history of full length still grows after the load has risen
	if in.held != "" {
		ahead = max(ahead, heldNotice)
	}
	return max(daily*inDays(keep), float64(in.Used)+daily*inDays(ahead))
}

// advice names a disk and a retention, either of which keeps the database within its share and leaves room for backups.
func (in spaceInput) advice(daily float64) string {
	budget := min(float64(in.Share), in.diskRoom()/space.Copies)
	flag, keep := "--retention", in.retention
	if in.obstacle == "" && in.Share <= space.WarnBefore(int64(in.diskRoom())) {
		flag, keep = "--min-retention", in.minRetention
	}
	if in.age > 0 {
		past := float64(in.Used) / inDays(in.age)
		if in.held == "" && in.age > keep-keep/100 {
			daily += past // new jobs also replace those that expire
		}
		daily = max(daily, past)
	}

	need := max(float64(in.Used), daily*inDays(keep))
	if in.held != "" {
		need = in.peak(daily, keep)
	}
	var steps []string
	if size := in.Space.TotalFor(need, in.Used+in.Reusable); size > float64(in.Space.Total) {
		steps = append(steps, fmt.Sprintf("enlarge the disk to %.0f GiB", math.Ceil(size/(1<<30))))
	}
	if size := space.StoreLimitFor(need); in.limit > 0 && size > float64(in.limit) {
		steps = append(steps, fmt.Sprintf("raise --max-store-bytes to %.0fGiB", math.Ceil((size+walAllowance)/(1<<30))))
	}
	text := cmp.Or(strings.Join(steps, " and "), "free disk space")
	if in.remedy != "" {
		text = in.remedy + ", or " + text
	}

	if budget < daily { // a retention below a day must hold the busiest hours
		_, busiest := trimBursts(in.sizes.changes(0, 1, 24), 1)
		daily = max(daily, 24*busiest)
	}
	if in.held == "" && budget > 0 && budget < daily*inDays(keep) {
		fit := time.Duration(budget / daily * float64(day))
		if flag == "--retention" && fit.Truncate(day) < in.minRetention {
			flag += " and --min-retention"
		}
		text += fmt.Sprintf(", or set %s to %s", flag, formatRetention(fit))
	}
	if in.isPaired {
		text += ", on both nodes"
	}
	if in.age > 0 && in.age < day {
		text += "; this assumes that the load of the last " + formatEstimate(in.age.Seconds()) + " continues"
	}
	return text
}

func inDays(d time.Duration) float64 { return d.Hours() / 24 }

func formatBytes(n float64) string { return humanize.IBytes(uint64(max(n, 0))) }

// formatRetention formats d as the value of a flag, rounded down to its largest unit.
func formatRetention(d time.Duration) string {
	switch {
	case d >= day:
		return fmt.Sprintf("%dd", d/day)
	case d >= time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	case d >= time.Minute:
		return fmt.Sprintf("%dm", d/time.Minute)
	}
	return fmt.Sprintf("%ds", max(d/time.Second, 1))
}

// addSpace adds the extent of the history and any warning about space. It needs the job counts of st.
func (r *Reader) addSpace(ctx context.Context, st *api.Status) error {
	start, err := r.store.JobTable.HistoryStart(ctx)
	if err != nil {
		return err
	}

	in := spaceInput{Usage: r.store.JobTable.Usage(), retention: r.cfg.Retention, isPaired: r.pair.Paired()}
	in.minRetention, in.obstacle = r.pair.MinRetention()
	st.HistorySince, st.MinRetentionSecs = api.Instant(start), in.minRetention.Seconds()
	st.ReusableBytes = in.Reusable
	if r.cfg.IsPrivate {
		return nil
	}

	if !start.IsZero() {
		in.age = st.Now.Sub(start)
	}
	if r.cfg.MaxStoreBytes > 0 {
		in.limit = max(r.cfg.MaxStoreBytes-st.WALBytes, 1)
	}
	if at := st.LastBackupAt; at != nil {
		in.backupAge = st.Now.Sub(*at)
	}

	switch all := st.AllJobs(); {
	case st.Peer.Session == "down":
		in.held = PeerName(&st.Peer) + " is down"
		in.remedy = "start or replace that node, or continue without it (" + singleNodePage + ")"
	case all.Queued > all.Completed+all.Failed+all.Cancelled:
		in.held = "most jobs are still queued"
		freesRoomSoon := st.Writable || in.obstacle == "" // otherwise completed jobs stay for the whole retention
		if freesRoomSoon && st.AllKinds.RefusedOutputs == 0 {
			in.remedy = "add workers"
		}
	case in.isPaired && in.age-in.retention > in.retention/4+time.Hour:
		in.held = PeerName(&st.Peer) + " has a longer --retention, or is not in sync"
		in.remedy = "give the nodes the same --retention and let them sync"
	}

	r.mu.Lock()
	in.sizes = r.sizes
	r.mu.Unlock()
	st.SpaceWarning = r.checkSpace(ctx, st, in)
	return nil
}

// watchSpace records the size of the database, and logs the warning of st. It does each once an hour.
func (r *Reader) watchSpace(st *api.Status) {
	if w := st.SpaceWarning; w != nil && st.Now.Sub(r.warnedAt).Abs() >= time.Hour {
		r.warnedAt = st.Now
		r.cfg.Log.Warn("the node is running out of space", "problem", w.Problem, "advice", w.Advice)
	}
	used := r.store.JobTable.Usage().Used
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case st.Peer.Refilling && st.Peer.Session != "down": // the peer's old jobs are not load
		r.sizes = nil
	case r.sizes == nil || st.Now.Sub(r.sizedAt).Abs() >= time.Hour:
		r.sizes, r.sizedAt = r.sizes.add(used), st.Now
	}
}
