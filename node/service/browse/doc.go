// Package browse counts jobs, groups jobs by run, error or kind, and applies bulk actions. A live run is a
// running "workmanager run". A client may see only its own jobs: see rights.Restrict.
//
//	browse.go    Browser, and the lists of jobs, runs and kinds
//	idsuffix.go  finds jobs by the end of their ID
//	failures.go  groups failed or retrying jobs by error and kind
//	actions.go   cancels, purges, retries or reschedules many jobs; dryrun.go counts those that would change
//	             cancelorder.go orders the jobs of a cancel or purge
//	children.go  spares the children that a parent still needs in a purge by state
//	details.go   the details of one job; preview.go has the first bytes of inputs
//	steps.go     a job's latest steps, and the totals of its children
//	verdict.go   the likely cause of an error
//	template.go  infers the command that the jobs of a run share
//	activity.go  a kind's recent and next jobs; outlook.go reports what its open jobs wait for
//	liveruns.go  the heartbeats of runs
//	ended.go     the ended jobs of a run
//	watch.go     waits for the ends and the texts of many jobs at once
//	timeline.go  the attempts of a run, and their cache
//	logs.go      reads a job's stdout and stderr
//	logrelay.go  passes live logs to watchers; locallogs.go does so for local runs
//	text.go      passes the text that handlers emit to readers at both nodes; textstore.go bounds its memory
package browse
