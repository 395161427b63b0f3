package private

import (
	"net/http"

	"workmanager/jobs/store"
	"workmanager/node/runner/own/index"
	"workmanager/node/service/browse"
	"workmanager/node/service/programjobs"
)

// journalIndex implements node.Index with the journals of local runs.
type journalIndex struct {
	*index.Index // nil until Attach
	journals     *index.Journals
	notice       func(text string)
}

func (x *journalIndex) Journals() store.Journals { return x.journals }

func (x *journalIndex) Attach(s *store.Store, runs *programjobs.Runs, logs *browse.Browser, api http.Handler) http.Handler {
	x.Index = index.New(index.Config{
		Store:    index.StoreParts{TaskTable: s.TaskTable, Browser: s.Browser, Registry: s.Registry},
		Journals: x.journals, Runs: runs, Logs: logs, Notice: x.notice,
	})
	return x.Handler(api)
}
