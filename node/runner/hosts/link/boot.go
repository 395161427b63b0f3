package link

import (
	"bufio"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
)

// This file starts the far end through a shell on the host.

// bootScript starts a binary on the host, and installs it first if the cache lacks it. Its
// arguments are the marker, the binary's hash, and a pattern of the "uname -sm" outputs that it suits.
// The marker is a random prefix that distinguishes the script's lines from the output of login scripts.
//
// The script is one compound command, so the shell has read all of it before the binary follows
// on stdin. No byte of the binary or the protocol may ever reach the shell. So wm_receive drains
// its input even if it fails, and the far end replaces the shell by exec.
//
// A binary is intact if it prints its own hash. An exit code would not do: sh runs an empty file
// with success. A binary that was stored but does not run is not sent to another directory.
//
// Hosts that share a home directory may install at the same time, and on NFS a rename over a running binary
// crashes it. So the script installs with ln, and uses mv only if ln fails and no intact copy exists.
const bootScript = `{
wm_mark=%s wm_hash=%s wm_dir= wm_stored=
wm_cache=${XDG_CACHE_HOME:-${HOME:-/dev/null}/.cache}/workmanager/bin
wm_check() { [ "$("$1/workmanager" ` + checkArgument + ` </dev/null)" = "$wm_hash" ]; }
wm_receive() {
	[ -z "$wm_stored" ] && wm_dir=$(mktemp -d "$1XXXXXX") || return
	: >"$wm_dir/workmanager" && chmod 700 "$wm_dir/workmanager" && [ -x "$wm_dir/workmanager" ] && {
		wm_filter=cat
		! command -v gzip >/dev/null || wm_filter='gzip -d'
		echo "$wm_mark send $wm_filter"
		read -r wm_size && { head -c "$wm_size" || kill $$; } | { $wm_filter >"$wm_dir/workmanager" || { cat >/dev/null; false; }; }
	} && wm_stored=1 && wm_check "$wm_dir" && return
	rm -rf "$wm_dir"
	return 1
}
wm_install() {
	mkdir -p "$1" && {
		ln "$wm_dir/workmanager" "$1/workmanager" 2>/dev/null || wm_check "$1" 2>/dev/null || mv -f "$wm_dir/workmanager" "$1/workmanager"
	}
	set -- $?
	rm -rf "$wm_dir"
	return "$1"
}
trap '[ -z "$wm_dir" ] || rm -rf "$wm_dir"; exit 1' HUP TERM PIPE
wm_system=$(uname -sm)
printf '\n%%s\n' "$wm_mark system $wm_system"
case $wm_system in %s)
	if wm_check "$wm_cache/$wm_hash" 2>/dev/null || {
		(umask 077 && mkdir -p "$wm_cache") 2>/dev/null && wm_receive "$wm_cache/new." && wm_install "$wm_cache/$wm_hash"
	}; then
		exec "$wm_cache/$wm_hash/workmanager" ` + serveArgument + ` "$wm_mark" "$wm_cache" ''
	fi
	for wm_parent in "${TMPDIR:-/tmp}" /var/tmp; do
		! wm_receive "$wm_parent/workmanager-bin-" || exec "$wm_dir/workmanager" ` + serveArgument + ` "$wm_mark" '' "$wm_dir"
	done ;;
esac
echo "$wm_mark failed"
}
`

const (
	// maxLoginOutput bounds what a host may print before the far end starts.
	maxLoginOutput = 1 << 20
	// maxSends is the number of directories that bootScript tries.
	maxSends = 3
)

// errNotStarted means that the shell responded, but could not start a binary.
var errNotStarted = errors.New("the binary did not start")

// booter starts the far end in the shell behind a transport.
type booter struct {
	shell   transport
	out     *bufio.Reader // reads the shell's stdout
	version string        // the version that the far end must have
	// onStep is called when the shell has responded and when the binary is about to be sent.
	onStep func(isSending bool)

	system           string // the host's "uname -sm"
	loginOutputBytes int
}

// boot tries this binary, and then the binary for the host's platform.
func (b *booter) boot() (hostInfo, error) {
	self, err := selfPath()
	if err != nil {
		return hostInfo{}, err
	}
	info, err := b.start(executableAt(self), ownPlatform)
	if err != errNotStarted {
		return info, err
	}

	platform := ""
	for p, names := range unames {
		if slices.Contains(names, b.system) {
			platform = p
		}
	}
	if platform == "" {
		return info, &permanentError{fmt.Errorf("the system %.60q is not supported", b.system)}
	}

	sibling := siblingPath(platform)
	if _, err := os.Stat(sibling); err != nil && platform != ownPlatform {
		return info, &permanentError{fmt.Errorf("the host needs a binary for %s; %s", platform, buildHint(platform))}
	} else if err == nil {
		if info, err = b.start(executableAt(sibling), platform); err == nil && info.Version != b.version {
			return info, &permanentError{fmt.Errorf("%s is version %.64s, not %s; %s", sibling, info.Version, b.version, buildHint(platform))}
		} else if err != errNotStarted {
			return info, err
		}
	}

	b.shell.stop(false) // waits for the rest of its stderr
	return info, &permanentError{fmt.Errorf("cannot install or start workmanager in ~/.cache or a temporary directory (%s); if the host needs a static binary, %s",
		lastMessage(b.shell.stderr()), buildHint(platform))}
}

// start runs bootScript for one binary.
func (b *booter) start(e *executable, platform string) (info hostInfo, _ error) {
	hash, err := e.hash()
	if err != nil {
		return info, &permanentError{fmt.Errorf("read the binary: %w", err)}
	}

	marker := "workmanager-" + rand.Text()
	// If the write fails, the command has exited, and the next read reports that.
	fmt.Fprintf(b.shell, bootScript, marker, hash, "'"+strings.Join(unames[platform], "'|'")+"'")

	for sends := 0; ; {
		line, err := b.readMarkedLine(marker + " ")
		if err != nil {
			return info, err
		}

		switch step, value, _ := strings.Cut(line, " "); {
		case step == "system":
			b.system = value
			b.onStep(false)
		case step == "send" && sends < maxSends:
			sends++
			b.onStep(true)
			if err := e.send(b.shell, value != "cat"); err != nil {
				return info, fmt.Errorf("send the binary: %w", err)
			}
		case step == "ready":
			err := json.Unmarshal([]byte(value), &info)
			return info, err
		case step == "failed":
			return info, errNotStarted
		default:
			return info, errProtocol
		}
	}
}

// readMarkedLine returns the rest of the next line with the prefix. Login scripts may print other lines.
func (b *booter) readMarkedLine(prefix string) (string, error) {
	for {
		line, err := b.out.ReadSlice('\n')
		if rest, ok := strings.CutPrefix(string(line), prefix); ok && err == nil {
			if strings.HasSuffix(rest, "\r\n") {
				return "", &permanentError{errors.New("the command allocates a terminal, which alters the data; remove its -t")}
			}
			return strings.TrimSuffix(rest, "\n"), nil
		}

		b.loginOutputBytes += len(line)
		if b.loginOutputBytes > maxLoginOutput {
			return "", &permanentError{fmt.Errorf("the login printed more than %d MiB before a shell answered", maxLoginOutput>>20)}
		}
		if err == io.EOF {
			return "", errClosed
		} else if err != nil && err != bufio.ErrBufferFull {
			return "", err
		}
	}
}
