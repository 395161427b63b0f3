package runner

import (
	"cmp"
	"os"
	"strconv"

	"workmanager/node/internal/display"
	"workmanager/node/runner/journal"
)

// This file names runs and jobs. The formats are stored and must not change; see TestKeys_matchReleasedFormat.

// jobHash identifies a job in the journal. occurrence numbers the inputs of the same name, from 1.
func jobHash(name string, occurrence int) journal.Hash {
	sum := journal.Digest(name, strconv.Itoa(occurrence))
	return journal.Hash(sum[:])
}

// runID identifies a run at a node. For a local run, node is "". The ID excludes the inputs, so the same command
// over more or fewer files is the same run. instance numbers the concurrent invocations under Policy.RunsAlone.
func (inv *invocation) runID(node string, instance int) string {
	parts := append([]string{node, inv.dir.Path, inv.cfg.Out, inv.cfg.Label, inv.cfg.Kind}, inv.cfg.Command...)
	if inv.cfg.Placeholder != "" && inv.cfg.Placeholder != "{}" {
		parts = append(parts, "\x00placeholder", inv.cfg.Placeholder)
	}
	if inv.policy.RunsAlone {
		parts = append(parts, "\x00frontend", inv.policy.Variant, strconv.Itoa(instance))
	}
	if inv.cfg.Key != "" {
		host, _ := os.Hostname() // each host has its own run, since file stamps from different hosts cannot be compared
		parts = append(parts, "\x00key", inv.cfg.Key, host)
	}
	return journal.Identity(parts...)
}

// runName returns the name from which the keys of a run derive. A run without --key has a random
// name, which the journal keeps until the run has finished.
func (inv *invocation) runName(random string) string {
	if inv.cfg.Key != "" {
		return "key " + inv.cfg.Key
	}
	return random
}

// runTag returns the name of a run in lists: its label or else its kind, and a hash.
func (inv *invocation) runTag(name string) string {
	return display.ClipName(cmp.Or(inv.cfg.Label, inv.cfg.Kind) + "~" + tagHash(name))
}

func tagHash(name string) string { return journal.Identity(name)[:8] }

// jobKey returns the idempotency key of a job. attachmentParts describes the attachments. version identifies the state
// of the input file: its size plus its modification time or, with --key, its SHA-256. j.occurrence distinguishes inputs
// with the same name. A new generation gives a new key, so that an input runs again.
func jobKey(runName string, j *JobSpec, attachmentParts, version []string, generation int) string {
	parts := append([]string{runName, j.Name, strconv.Itoa(j.occurrence)}, j.Words...)
	key := "run-" + journal.Identity(append(append(parts, attachmentParts...), version...)...)
	if generation > 0 {
		key += "-" + strconv.Itoa(generation)
	}
	return key
}
