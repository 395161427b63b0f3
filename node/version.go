package node

import (
	"runtime/debug"
	"sync"
)

// release is set by scripts/package, through the linker.
var release string

// Version returns the release or the commit's pseudo-version, as recorded by the build. It returns "devel" if the build
// recorded none, as under 'go run' or with -buildvcs=false.
func Version() string { return version() }

var version = sync.OnceValue(func() string {
	if release != "" {
		return release
	}
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" && info.Main.Version != "(devel)" {
		return info.Main.Version
	}
	return "devel"
})
