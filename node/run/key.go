package run

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"os"
	"strconv"
	"strings"

	"workmanager/jobs"
)

// This file names runs and jobs. A job's idempotency key lets a resumed run find the job at the node. The
// formats are stored and must not change; see TestKeys_matchReleasedFormat. A run is one command over many inputs;
// its progress is in a journal, a file on this machine. Runs with the same --key share their jobs.

func identity(parts ...string) string {
	text := make([]byte, 0, 256)
	for _, p := range parts {
		text = append(append(strconv.AppendInt(text, int64(len(p)), 10), ':'), p...)
	}
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:16])
}

// runID identifies a run in the state directory. The ID excludes the inputs, so the same command
// over more or fewer files is the same run.
func (p *plan) runID() string { return p.runIDAt(p.Node) }

// runIDAt returns the run's identity for another value of Config.Node.
func (p *plan) runIDAt(node string) string {
	parts := append([]string{node, p.workDir, p.Out, p.Label, p.Kind}, p.Command...)
	if p.Placeholder != "" && p.Placeholder != "{}" {
		parts = append(parts, "\x00placeholder", p.Placeholder)
	}
	if p.Frontend != nil { // "workmanager parallel"; instance numbers its concurrent invocations
		parts = append(parts, "\x00frontend", p.Frontend.Variant, strconv.Itoa(p.instance))
	}
	if p.Key != "" {
		host, _ := os.Hostname() // hosts with a shared home directory must not share this journal
		parts = append(parts, "\x00key", p.Key, host)
	}
	return identity(parts...)
}

// runName returns the name from which the keys of a run derive. A run without --key has a random
// name, which the journal keeps until the run has finished.
func (p *plan) runName(random string) string {
	if p.Key != "" {
		return "key " + p.Key
	}
	return random
}

// runTag returns the name of a run at the node: the label or else the jobs' kind (queue name), and a hash.
func (p *plan) runTag(name string) string {
	return ClipName(cmp.Or(p.Label, p.Kind) + tagSuffix(name))
}

func tagSuffix(name string) string { return "~" + identity(name)[:8] }

// jobKey returns the idempotency key of a job. marks describes the attachments. version is the size
// of an input file and the modification time or, with --key, the SHA-256. j.occurrence numbers inputs of the
// same name. A new generation gives a new key, so that an input runs again.
func jobKey(runName string, j *job, marks, version []string, generation int) string {
	parts := append([]string{runName, j.name, strconv.Itoa(j.occurrence)}, j.words...)
	key := "run-" + identity(append(append(parts, marks...), version...)...)
	if generation > 0 {
		key += "-" + strconv.Itoa(generation)
	}
	return key
}

// ClipName shortens a name to the node's limit, keeping the end.
func ClipName(name string) string {
	name = strings.ToValidUTF8(name, "\uFFFD") // as JSON would, which makes the name longer
	if len(name) <= jobs.MaxNameBytes {
		return name
	}
	return strings.ToValidUTF8(name[len(name)-jobs.MaxNameBytes:], "")
}
