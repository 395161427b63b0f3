// Package status builds the snapshot behind the dashboard, the CLI, /v1/status and the metrics.
// It also provides the forecast, the history and the explanation of a job's state. It is read-only.
//
//	status.go         Reader, which fills api.Status, and the readiness of a node
//	problems.go       turns a status into problems; problem_rules.go defines how each interface treats them
//	codes.go          the codes of the write problem and the space warning
//	programs.go       adds the program jobs by kind, and their forecast
//	forecast.go       the forecast of hash jobs
//	history.go        the history of the queue
//	space.go          whether the database will outgrow the disk; growth.go estimates its growth
//	space_limits.go   whether blobs, inodes or a full peer stop new jobs
//	replication.go    whether the nodes are in sync
//	fleet.go          describes the fleet, and why it launches no worker
//	stranded.go       jobs that no worker will take
//	limits.go         the limits of kinds; pause.go has pauses
//	explain.go        explains a hash job; explain_program.go explains a program job
//	explain_blocked.go  explains a job whose label is full, or whose kind is snoozed
//	explain_wait.go   explains a job that sleeps, or waits for answers or children
//	explain_group.go  why a job is held; blobs.go names a missing blob
//	cron.go           the schedule of a job, and the schedules that are failing
//	failing.go        the kinds whose latest jobs have all failed, and the workers that are set aside
//	hung.go           the jobs that are long overdue, and that no timeout will end
package status
