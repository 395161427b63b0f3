//go:build linux

package oracle

import (
	"bytes"
	binaryenc "encoding/binary"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"

	"workmanager/jobs/jobstest"
	"workmanager/node/runner/journal"
)

// This file lets a power cut empty a result that a program wrote (rule 5).

// powerCut is the kind of that event.
const powerCut = "power cut"

// canCutResult reports whether each success of a local program writes a declared result anew.
func (s scenario) canCutResult() bool {
	isDeclared := s.is("return", "yes") || s.is("out", "result")
	isPlain := s.is("backend", "") && s.is("skips", "") && s.is("inplace", "") && !s.is("child", "daemon")
	return isDeclared && isPlain && s.is("result", "file", "named", "dir")
}

// withPowerCut lets a power cut follow the last run, and then repeats that run without a fault.
func (s scenario) withPowerCut(rng *rand.Rand) scenario {
	flags := slices.DeleteFunc(slices.Clone(s.events[len(s.events)-1].flags), func(f string) bool { return f == "--fresh" })
	s.events = append(s.events, oracleEvent{kind: powerCut, job: rng.IntN(s.jobs)}, oracleEvent{kind: "run", flags: flags})
	return s
}

// hasFinishedResult reports whether a job's result is known to be as a success has left it.
func (m *oracleModel) hasFinishedResult(job int) bool {
	path := m.path("result", m.name(job))
	a := m.bindingAttempt(path)
	return !m.isUnspecified && m.loop.file(path).exists() && a != nil && !a.hasFailed && !m.isRecordedStdout(path)
}

// isCutShort reports whether a file is as a power cut has left it.
func (m *oracleModel) isCutShort(path string) bool {
	time, ok := m.cuts[m.loop.abs(path)]
	return ok && time == m.loop.file(path).time
}

// cutResult empties a file as a power cut does, which leaves the ctime. No call can restore that, so the journals get the new one.
func (o *oracleTree) cutResult(path string) {
	encode := func(s journal.Stamp) []byte {
		return binaryenc.AppendVarint(binaryenc.AppendVarint(binaryenc.AppendVarint(nil, s.Size), s.Mtime), s.Ctime)
	}
	recorded := journal.Stat(o.abs(path))
	jobstest.Check(o.t, os.Truncate(o.abs(path), 0))
	moved := recorded
	moved.Ctime = journal.Stat(o.abs(path)).Ctime

	state := o.abs("../state/workmanager")
	jobstest.Check(o.t, filepath.WalkDir(state, func(name string, d os.DirEntry, err error) error {
		isResultLog := filepath.Dir(filepath.Dir(name)) == filepath.Join(state, "results")
		if err != nil || !isResultLog && d.Name() != "journal" {
			return err
		}

		frames := jobstest.Must(os.ReadFile(name))
		editFrames(frames, func(payload []byte) { copy(payload, bytes.ReplaceAll(payload, encode(recorded), encode(moved))) })
		return os.WriteFile(name, frames, 0o600)
	}))
}
