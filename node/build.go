package node

import (
	"runtime"
	"runtime/debug"
	"strings"

	"workmanager/jobs/store"
	"workmanager/web/client"
)

// Build describes how this binary was built.
type Build struct {
	Version  string `json:"version"`
	Release  string `json:"release"` // release number of the source, whatever tag Version has
	Revision string `json:"revision,omitempty"`
	Time     string `json:"time,omitempty"` // commit time of the revision
	Modified bool   `json:"modified"`       // the working tree had uncommitted changes
	Go       string `json:"go"`
	OS       string `json:"os"`
	Arch     string `json:"arch"`
	GOAMD64  string `json:"goamd64,omitempty"` // the instruction set level
	Schema   int    `json:"schema"`            // database schema version that this binary writes
}

// Commit returns the revision, with a note if there were uncommitted changes.
func (b Build) Commit() string {
	if b.Modified && b.Revision != "" {
		return b.Revision + " and changes"
	}
	return b.Revision
}

// ReadBuild returns the build information of this binary.
func ReadBuild() Build {
	b := Build{Version: Version(), Release: client.Version, Go: runtime.Version(), OS: runtime.GOOS, Arch: runtime.GOARCH, Schema: store.LatestSchema()}
	b.Modified = strings.HasSuffix(b.Version, "+dirty")
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return b
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.Revision = s.Value
		case "GOAMD64":
			b.GOAMD64 = s.Value
		case "vcs.time":
			b.Time = s.Value
		case "vcs.modified":
			b.Modified = s.Value == "true"
		}
	}
	return b
}
