package client

import "time"

var ServeWorker = serveWorker

func init() {
	oldNodeTimeout = time.Minute

	// In real time, a busy machine would cause probes that no test expects. A synctest bubble begins in the year 2000.
	start := time.Now()
	scheduleProbe = func(d time.Duration, probe func()) *time.Timer {
		if isReal := time.Now().Year() >= start.Year(); isReal {
			d = time.Hour
		}
		return time.AfterFunc(d, probe)
	}
}
