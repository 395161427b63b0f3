package metrics

import (
	"cmp"
	"runtime"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"workmanager/jobs"
	"workmanager/web/api"
)

// statusMetric is a metric that is read from the status. A label must have few values, so it
// never names a job, a worker or an instance.
type statusMetric struct {
	name, help string
	kind       prometheus.ValueType
	labels     []string
	read       func(s *api.Status, set func(v float64, labels ...string))
}

// instanceStates lists every state of an instance of the fleet.
var instanceStates = []string{"pending", "booting", "working", "idle", "silent", "draining", "ending", "stopped"}

// singleSample returns the reader of a metric that has a single sample and no labels.
func singleSample[N int | int64 | uint64 | float64](f func(s *api.Status) N) func(*api.Status, func(float64, ...string)) {
	return func(s *api.Status, set func(float64, ...string)) { set(float64(f(s))) }
}

// setByState sets a sample for each state, which is the last label.
func setByState(set func(float64, ...string), t api.Totals, labels ...string) {
	set(float64(t.Queued), append(labels, string(jobs.StateQueued))...)
	set(float64(t.Leased), append(labels, string(jobs.StateLeased))...)
	set(float64(t.Completed), append(labels, string(jobs.StateCompleted))...)
	set(float64(t.Failed), append(labels, string(jobs.StateFailed))...)
	set(float64(t.Cancelled), append(labels, string(jobs.StateCancelled))...)
}

// maxKinds bounds the number of kinds that are used as label values.
const maxKinds = 50

// topKinds returns the kinds with the most jobs, and the sum of the others as the kind "".
func topKinds(all []api.KindStatus) []api.KindStatus {
	if len(all) <= maxKinds {
		return all
	}
	some := slices.SortedStableFunc(slices.Values(all), func(a, b api.KindStatus) int {
		return cmp.Compare(b.Queued+b.Leased+b.Completed+b.Failed, a.Queued+a.Leased+a.Completed+a.Failed)
	})
	var rest api.KindStatus
	for _, k := range some[maxKinds:] {
		rest.Queued, rest.Leased, rest.Completed = rest.Queued+k.Queued, rest.Leased+k.Leased, rest.Completed+k.Completed
		rest.Failed, rest.Cancelled, rest.Workers = rest.Failed+k.Failed, rest.Cancelled+k.Cancelled, rest.Workers+k.Workers
	}
	return append(some[:maxKinds:maxKinds], rest)
}

func contentOf(s *api.Status) api.ContentStatus {
	if s.Content == nil {
		return api.ContentStatus{}
	}
	return *s.Content
}

// byDirection reads a metric with one sample for traffic from the peer and one for traffic to it.
func byDirection(f func(s *api.Status) (in, out int64)) func(*api.Status, func(float64, ...string)) {
	return func(s *api.Status, set func(float64, ...string)) {
		in, out := f(s)
		set(float64(in), "in")
		set(float64(out), "out")
	}
}

// boolToInt returns 1 for true and 0 for false.
func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// statusMetrics lists the metrics, roughly in the order of a job's life cycle, followed by those of the node.
var statusMetrics = []statusMetric{
	{"workmanager_jobs", "Hash jobs of both nodes as seen by this node, by state. Do not sum across nodes.", prometheus.GaugeValue, []string{"state"},
		func(s *api.Status, set func(float64, ...string)) {
			setByState(set, api.Totals{Queued: s.Queued, Leased: s.Leased, Completed: s.Completed, Failed: s.Failed, Cancelled: s.Cancelled})
		}},
	{"workmanager_jobs_pulled", "Completed jobs returned by a consuming pull.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Pulled })},
	{"workmanager_kind_jobs", "Program jobs by kind and state. Kinds after the first 50 are summed under the kind \"\".", prometheus.GaugeValue, []string{"kind", "state"},
		func(s *api.Status, set func(float64, ...string)) {
			for _, k := range topKinds(s.Kinds) {
				setByState(set, api.Totals{Queued: k.Queued, Leased: k.Leased, Completed: k.Completed, Failed: k.Failed, Cancelled: k.Cancelled}, k.Kind)
			}
		}},
	{"workmanager_all_kinds_jobs", "All program jobs, by state. Also visible to clients.", prometheus.GaugeValue, []string{"state"},
		func(s *api.Status, set func(float64, ...string)) {
			setByState(set, s.AllKinds.Jobs)
		}},
	{"workmanager_delayed_jobs", "Queued program jobs that wait for their scheduled start, a retry, the end of a snooze or their group.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int64 { return s.AllKinds.Delayed })},
	{"workmanager_unserved_jobs", "Due program jobs that no present worker may lease, unless their kind is paused.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int64 { return s.AllKinds.Unserved })},
	{"workmanager_hung_jobs", "Running program jobs that have no timeout, and have been overdue for an hour.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int64 { return s.HungJobs })},
	{"workmanager_kind_workers", "Workers that requested this kind in the last minute and may lease its waiting jobs.", prometheus.GaugeValue, []string{"kind"},
		func(s *api.Status, set func(float64, ...string)) {
			for _, k := range topKinds(s.Kinds) {
				set(float64(k.Workers), k.Kind)
			}
		}},
	{"workmanager_schedule_failing", "1 for each schedule whose last slot failed, was replaced or has no job. Other clients' schedules are summed under the schedule \"\".", prometheus.GaugeValue, []string{"owner", "schedule"},
		func(s *api.Status, set func(float64, ...string)) {
			counts := map[api.FailingSchedule]float64{}
			for _, schedule := range s.FailingSchedules {
				counts[schedule]++
			}
			for schedule, n := range counts {
				set(n, schedule.Owner, schedule.Name)
			}
		}},
	{"workmanager_content_bytes", "Size of the blobs stored as files.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int64 { return contentOf(s).Bytes })},
	{"workmanager_content_bytes_limit", "Limit on the size of blobs, 0 while there are none.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int64 { return contentOf(s).MaxBytes })},
	{"workmanager_content_damaged_total", "Inputs and outputs found damaged or missing on this disk.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return contentOf(s).Damaged })},
	{"workmanager_content_lost_jobs_total", "Jobs that lost an input or output because no intact copy was left. Investigate any value above 0.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return contentOf(s).LostJobs })},
	{"workmanager_open_jobs", "Open jobs of all kinds at both nodes, with schedules and other stored settings.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int64 { return s.OpenJobs })},
	{"workmanager_open_jobs_limit", "Limit on open jobs, --max-open-jobs.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int64 { return s.MaxOpenJobs })},
	{"workmanager_client_open_jobs_limit", "Limit on open jobs per client, 0 for none.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Clients.MaxOpenJobs })},
	{"workmanager_client_open_jobs_most", "Highest number of open jobs of any client, at both nodes.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Clients.MostOpenJobs })},
	{"workmanager_clients_with_open_jobs", "Clients that have open jobs.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int { return s.Clients.WithOpenJobs })},
	{"workmanager_client_jobs_refused_total", "Jobs rejected by the limit on open jobs per client, including batch lines.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Clients.RefusedJobs })},
	{"workmanager_remaining_iterations", "Iterations left in all open jobs, counted from their checkpoints.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) float64 { return s.RemainingIterations })},
	{"workmanager_oldest_queued_age_seconds", "How long the oldest queued job has been due, 0 if none waits. Jobs held back by a pause or a limit do not count; the jobs of a snoozed kind do.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) float64 {
			if s.OldestQueuedAt == nil {
				return 0
			}
			return max(0, s.Now.Sub(*s.OldestQueuedAt).Seconds())
		})},
	{"workmanager_iterations_per_second", "Iterations computed per second, over the last 10 s.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) float64 { return s.RateIterations })},
	{"workmanager_jobs_completed_per_second", "Hash jobs completed per second, over the last 10 s.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) float64 { return s.RateCompleted })},
	{"workmanager_jobs_enqueued_per_second", "Hash jobs enqueued per second, over the last 10 s.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) float64 { return s.RateEnqueued })},
	{"workmanager_workers", "Live workers of both nodes, one per core.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int { return s.Workers })},
	{"workmanager_leases", "Leases of hash jobs that live workers of this node hold.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Leased - s.Peer.Leased })},
	{"workmanager_leases_lost_total", "Leases of hash jobs that expired because their worker stopped reporting. For program jobs, see workmanager_all_kinds_leases_lost_total.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.SinceStart.LeasesLost })},
	{"workmanager_all_kinds_leases_lost_total", "Leases of program jobs that expired at this node because their worker stopped reporting. Also visible to clients.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.SinceStart.ProgramLeasesLost })},
	{"workmanager_leases_stalled_total", "Leases of hash jobs that ended because their worker renewed them without progress.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.SinceStart.LeasesStalled })},
	{"workmanager_jobs_enqueued_total", "Hash jobs submitted at this node.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.SinceStart.Enqueued })},
	{"workmanager_jobs_completed_total", "Hash jobs that completed at this node. For program jobs, see workmanager_kind_attempts_total.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.SinceStart.Completed })},
	{"workmanager_iterations_total", "Iterations computed by workers of this node.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) float64 { return s.SinceStart.Iterations })},
	{"workmanager_requests_refused_total", "Error responses, by code.", prometheus.CounterValue, []string{"code"},
		func(s *api.Status, set func(float64, ...string)) {
			for code, n := range s.SinceStart.Refused {
				set(float64(n), code)
			}
		}},
	{"workmanager_fleet_instances", "Instances that the scheduler owns, by state.", prometheus.GaugeValue, []string{"state"},
		func(s *api.Status, set func(float64, ...string)) {
			n := map[string]int{}
			for _, i := range s.Fleet.Instances {
				n[i.State]++
			}
			for _, state := range instanceStates {
				set(float64(n[state]), state)
			}
		}},
	{"workmanager_fleet_workers_wanted", "Workers that the queue needs.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int { return s.Fleet.Want })},
	{"workmanager_fleet_workers_min", "Number of fleet workers that keep running while the queue is empty.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int { return s.Fleet.Min })},
	{"workmanager_fleet_workers_max", "Maximum number of fleet workers, 0 without a fleet.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int { return s.Fleet.Max })},
	{"workmanager_fleet_leader", "1 if this node leads the scheduling.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int { return boolToInt(s.Fleet.Leader) })},
	{"workmanager_fleet_paused", "1 if launches are paused, by an operator or because of an error.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int { return boolToInt(s.Fleet.Paused != "") })},
	{"workmanager_fleet_launches_total", "Instances that this node has launched.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Fleet.Launched })},
	{"workmanager_fleet_launches_refused_total", "Launches that the cloud rejected.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Fleet.Refused })},
	{"workmanager_fleet_refused_jobs", "Due jobs without a worker, once EC2 has refused launches for 5 minutes, by its error code. Absent otherwise.", prometheus.GaugeValue, []string{"code"},
		func(s *api.Status, set func(float64, ...string)) {
			for _, stranded := range s.Stranded {
				if stranded.Refusal != "" {
					set(float64(stranded.Jobs), stranded.Refusal)
				}
			}
		}},
	{"workmanager_fleet_cost_dollars_per_hour", "Price of all instances, list price without volumes. Absent while a price is unknown.", prometheus.GaugeValue, nil,
		func(s *api.Status, set func(float64, ...string)) {
			if p := s.Fleet.PricePerHour; p != nil {
				set(*p)
			}
		}},
	{"workmanager_fleet_spent_today_dollars", "Dollars spent this UTC day on instances with a known price.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) float64 { return s.Fleet.SpentToday })},
	{"workmanager_alarms_total", "Pairs of different values seen for one job, and program versions registered twice. Investigate any value above 0.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Alarms })},
	{"workmanager_audit_checked_total", "Reports and jobs that were recomputed to check them.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Audit.Checked })},
	{"workmanager_audit_wrong_total", "Recomputed reports and jobs that were wrong. Investigate any value above 0.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Audit.Wrong })},
	{"workmanager_workers_quarantined", "Quarantined workers, at most 100.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int { return len(s.Audit.Quarantined) })},
	{"workmanager_peer_session", "State of the connection to the peer: 1 for the current session, 0 for the others. In sync a write waits for the peer.", prometheus.GaugeValue, []string{"session"},
		func(s *api.Status, set func(float64, ...string)) {
			for _, name := range api.Sessions {
				set(float64(boolToInt(s.Peer.Session == name)), name)
			}
		}},
	{"workmanager_peer_clock_skew_seconds", "The peer's clock minus this node's.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) float64 { return s.Peer.SkewSeconds })},
	{"workmanager_peer_complete", "1 if this node has read all rows of the peer since its start.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int { return boolToInt(s.Peer.Complete) })},
	{"workmanager_under_replicated_rows", "Upper bound on the rows the peer is missing.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Peer.UnderReplicated })},
	{"workmanager_arriving_jobs", "Jobs whose input or output has not been replicated from the peer yet.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Peer.Arriving })},
	{"workmanager_replication_lag_rows", "Upper bound on unreplicated rows: out, to the peer; in, from the peer.", prometheus.GaugeValue, []string{"direction"},
		byDirection(func(s *api.Status) (in, out int64) { return s.Peer.Behind, s.Peer.UnderReplicated })},
	{"workmanager_replication_lag_seconds", "Age of the oldest row not yet replicated to the peer, capped at about 20 s; 0 if there is none.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) float64 { return s.Peer.LagSeconds })},
	{"workmanager_replication_rows_total", "Rows replicated through the feed.", prometheus.CounterValue, []string{"direction"},
		byDirection(func(s *api.Status) (in, out int64) { return s.Peer.Counters.RowsIn, s.Peer.Counters.RowsOut })},
	{"workmanager_replication_resets_total", "Times that the peer's feed had to be read again from an earlier position.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Peer.Counters.Resets })},
	{"workmanager_ack_timeouts_total", "Writes acknowledged as local because the peer did not confirm in time.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Peer.Counters.AckTimeouts })},
	{"workmanager_peer_refusals_total", "Times that one node rejected the other as its peer.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Peer.Counters.Refusals })},
	{"workmanager_peer_bad_frames_total", "Malformed frames received from the peer.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Peer.Counters.BadFrames })},
	{"workmanager_gossip_copies_total", "Rows replicated through gossip, best effort.", prometheus.CounterValue, []string{"direction"},
		byDirection(func(s *api.Status) (in, out int64) { return s.Peer.Counters.CopiesIn, s.Peer.Counters.CopiesOut })},
	{"workmanager_gossip_copies_dropped_total", "Rows dropped by gossip for lack of space; the feed still replicates them.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Peer.Counters.CopiesDropped })},
	{"workmanager_gossip_strangers_total", "Nodes rejected by gossip.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Peer.Counters.Strangers })},
	{"workmanager_floor_rounds_total", "Rounds in which both nodes agreed on the retention cutoff.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Peer.Counters.FloorRounds })},
	{"workmanager_jobs_stolen_total", "Jobs that the peer gave to workers of this node.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Peer.Counters.Stolen })},
	{"workmanager_jobs_taken_over_total", "Jobs of a dead peer that this node took over.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Peer.Counters.TakenOver })},
	{"workmanager_key_conflicts_total", "Idempotency keys used for different work at the two nodes while they were disconnected.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Peer.Counters.Conflicts })},
	{"workmanager_compare_ranges_total", "Ranges of rows compared with the peer's.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Peer.Compare.Ranges })},
	{"workmanager_compare_differences_total", "Compared ranges that differed.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Peer.Compare.Differed })},
	{"workmanager_compare_repaired_rows_total", "Rows repaired because they differed.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Peer.Compare.Repaired })},
	{"workmanager_compare_alarms_total", "Rows that were damaged, or differ again after their repair. Investigate any value above 0.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.Peer.Compare.Alarms })},
	{"workmanager_store_committed_rows_total", "Rows changed by store commits.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) int64 { return s.SinceStart.Commits.Rows })},
	{"workmanager_store_bytes", "Size of the database file.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int64 { return s.StoreBytes })},
	{"workmanager_store_wal_bytes", "Size of the database's write-ahead log.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int64 { return s.WALBytes })},
	{"workmanager_disk_free_bytes", "Free space on the database's file system.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int64 { return s.DiskFreeBytes })},
	{"workmanager_store_space_warning", "1 if a limit on storage refuses jobs, or soon will: the disk's free space, the room for the database or for files, a client's share, or the inodes.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int { return boolToInt(s.SpaceWarning != nil) })},
	{"workmanager_last_backup_timestamp_seconds", "When the last complete backup of this node started, in seconds since 1970; 0 if there was none.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int64 {
			if s.LastBackupAt == nil {
				return 0
			}
			return s.LastBackupAt.Unix()
		})},
	{"workmanager_writable", "1 if submits are accepted, 0 if the disk is full or nearly so, or the node cannot commit.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int { return boolToInt(s.Writable) })},
	{"workmanager_cache_hits_total", "Jobs completed from the result cache.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) uint64 { return s.Cache.Hits })},
	{"workmanager_cache_misses_total", "Jobs that were not in the result cache.", prometheus.CounterValue, nil,
		singleSample(func(s *api.Status) uint64 { return s.Cache.Misses })},
	{"workmanager_cache_entries", "Results in the cache.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int { return s.Cache.Entries })},
	{"workmanager_cache_max_entries", "Capacity of the result cache, 0 if disabled.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) int { return boolToInt(s.Cache.Enabled) * s.Cache.Max })},
	{"workmanager_certificate_expiry_timestamp_seconds", "Expiry of the node's, the authority's or the API's certificate, in seconds since 1970. Absent without TLS.", prometheus.GaugeValue, []string{"certificate"},
		func(s *api.Status, set func(float64, ...string)) {
			if c := s.Certificate; c != nil {
				set(float64(c.ExpiresAt.Unix()), "node")
				set(float64(c.CAExpiresAt.Unix()), "authority")
				if !c.APIExpiresAt.IsZero() {
					set(float64(c.APIExpiresAt.Unix()), "api")
				}
			}
		}},
	{"workmanager_retention_seconds", "How long a job is kept after its end.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) float64 { return s.RetentionSecs })},
	{"workmanager_start_time_seconds", "When this node started, in seconds since 1970.", prometheus.GaugeValue, nil,
		singleSample(func(s *api.Status) float64 {
			return float64(s.StartedAt.UnixMicro()) / float64(time.Second/time.Microsecond)
		})},
	{"workmanager_build_info", "Version of the node; always 1.", prometheus.GaugeValue, []string{"version", "go_version"},
		func(s *api.Status, set func(float64, ...string)) { set(1, s.Version, runtime.Version()) }},
}
