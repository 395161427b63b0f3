package node

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"workmanager/jobs/lazyregexp"
)

const (
	noVersion  = "devel"
	gitTimeout = 10 * time.Second
)

// release is set by scripts/package, through the linker.
var release string

// Version returns the release or the commit's pseudo-version, as recorded by the build. If the build recorded none, it
// asks git, but only under 'go run': every command calls Version, so it must be fast.
func Version() string { return version() }

var version = sync.OnceValue(func() string {
	if release != "" {
		return release
	}
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" && info.Main.Version != "(devel)" {
		return info.Main.Version
	}
	if exe, err := os.Executable(); err == nil && goRun.MatchString(exe) {
		// go run has just rebuilt the binary if the source had changed, so it counts as built now.
		return sourceVersion(time.Now())
	}
	return noVersion
})

// goRun matches where 'go run' puts a binary: the work directory or the build cache.
var goRun = lazyregexp.New(`/(go-build\d+/b\d+/exe|[0-9a-f]{64}-d)/[^/]+$`)

// FindVersion is like Version, but runs git whenever the build recorded no version, as in a git
// worktree or with -buildvcs=false.
func FindVersion() string {
	if v := Version(); v != noVersion {
		return v
	}
	exe, err := os.Executable()
	if err != nil {
		return noVersion
	}
	info, err := os.Stat(exe)
	if err != nil {
		return noVersion
	}
	return sourceVersion(info.ModTime())
}

// sourceVersion returns the version of this binary's source directory.
func sourceVersion(builtAt time.Time) string {
	_, file, _, ok := runtime.Caller(0)
	if !ok || !filepath.IsAbs(file) { // the path is relative in a build with -trimpath
		return noVersion
	}
	return checkoutVersion(filepath.Dir(filepath.Dir(file)), builtAt)
}

// checkoutVersion returns the version go would record in a clone, or noVersion if dir is not a
// checkout or has changed since builtAt.
func checkoutVersion(dir string, builtAt time.Time) string {
	// Without a .git in dir itself, git would use the repository of a parent directory, which is unrelated.
	if _, err := os.Stat(filepath.Join(dir, ".git")); err != nil {
		return noVersion
	}

	ctx, cancel := context.WithTimeout(context.Background(), gitTimeout)
	defer cancel()
	// Inside a git hook, GIT_DIR and similar variables name another repository.
	env := slices.DeleteFunc(os.Environ(), func(s string) bool { return strings.HasPrefix(s, "GIT_") })
	var failed error
	git := func(args ...string) string {
		cmd := exec.CommandContext(ctx, "git", append([]string{"--no-optional-locks", "-c", "core.fsmonitor=", "-c", "versionsort.suffix=-"}, args...)...)
		cmd.Dir, cmd.Env, cmd.WaitDelay = dir, append(env, "TZ=UTC"), time.Second
		out, err := cmd.Output()
		failed = cmp.Or(failed, err)
		return strings.Trim(string(out), "\n\x00")
	}

	for name := range strings.SplitSeq(git("ls-files", "-z"), "\x00") {
		if info, err := os.Lstat(filepath.Join(dir, name)); err == nil && info.ModTime().After(builtAt) {
			return noVersion
		}
	}

	v := releaseTag.FindString(git("tag", "--sort=-v:refname", "--points-at", "HEAD"))
	if v == "" {
		v = pseudoPrefix(git("tag", "--sort=-v:refname", "--merged", "HEAD")) +
			git("log", "-1", "--no-show-signature", "--abbrev=12", "--date=format-local:%Y%m%d%H%M%S", "--format=%cd-%h")
	}
	if git("status", "--porcelain") != "" {
		v += "+dirty"
	}

	if failed != nil {
		return noVersion
	}
	return v
}

var releaseTag = lazyregexp.New(`(?m)^(v\d+\.\d+)\.(\d{1,9})(-[0-9A-Za-z.-]+)?$`)

// pseudoPrefix returns the part of a commit's pseudo-version that precedes the timestamp. tags lists the tags of the
// commit's ancestors, one per line, highest first. See https://go.dev/ref/mod#pseudo-versions.
func pseudoPrefix(tags string) string {
	m := releaseTag.FindStringSubmatch(tags)
	switch {
	case m == nil:
		return "v0.0.0-"
	case m[3] != "":
		return m[0] + ".0."
	}
	patch, _ := strconv.Atoi(m[2]) // nine digits at most
	return fmt.Sprintf("%s.%d-0.", m[1], patch+1)
}
