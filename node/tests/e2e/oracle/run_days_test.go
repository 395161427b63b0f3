//go:build linux

package oracle

import (
	"bytes"
	binaryenc "encoding/binary"
	"encoding/json"
	"hash/crc32"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/node/runner/journal"
)

// This file lets days pass between the oracle's runs, by ageing the state directory.
//
// What runs keep using must not expire, and no history needs anything else for a week. So days matter only to the results
// of lines in a run that has failed.

// historyDays is how long the history keeps a job.
const historyDays = 30

// nightGaps lists the days before each of some runs of one command. They add up to more than the 7 days for
// which outputs are kept, or the 30 days of records.
var nightGaps = [][]int{{6, 6}, {14, 14, 14}, {16, 16}}

// morningEvents can follow the nights. None returns to an earlier input, command or directory, whose records may have expired.
var morningEvents = []string{
	"cell", "cell", "cell", "replace input", "replace second", "edit input", "edit second", "delete out", "delete result", "edit result", "variable", "script",
}

// withDays puts a day before some of the runs. It then repeats one command for weeks, and once more after a change.
func (s scenario) withDays(rng *rand.Rand) scenario {
	wasKilled := false // the programs of that run may still be alive, so no time passes
	for i := range s.events {
		if e := &s.events[i]; e.kind == "run" {
			if !wasKilled {
				e.days = rng.IntN(2)
			}
			wasKilled = e.faultKind() == "kill"
		}
	}
	night := oracleEvent{kind: "run"}
	if rng.IntN(4) > 0 {
		night.flags = []string{"--update"}
	}
	change := oracleEvent{job: rng.IntN(s.jobs)}
	for change.kind = pickOne(rng, morningEvents); s.shell(change, 0) == ""; {
		change.kind = pickOne(rng, morningEvents)
	}
	deletesInput := func(e oracleEvent) bool { return e.kind == "delete input" && e.job == change.job }
	if slices.ContainsFunc(s.events, deletesInput) { // the nights would leave the job out
		s.events = append(s.events, oracleEvent{kind: "edit input", job: change.job})
	}
	if wasKilled {
		s.events = append(s.events, night)
	}
	for _, days := range pickOne(rng, nightGaps) {
		s.events = append(s.events, oracleEvent{kind: "run", flags: night.flags, days: days})
	}
	s.events = append(s.events, change, night)
	return s
}

// ageState moves the times in the state directory into the past. The stamps of the user's files stay, like those files.
func (o *oracleTree) ageState(age time.Duration) {
	state := o.abs("../state/workmanager")
	if _, err := os.Stat(state); err != nil { // nothing has run yet
		return
	}
	var paths []string
	jobstest.Check(o.t, filepath.WalkDir(state, func(path string, _ fs.DirEntry, err error) error {
		paths = append(paths, path)
		return err
	}))
	for _, path := range paths { // a directory precedes its files
		info, err := os.Stat(path)
		jobstest.Check(o.t, err)
		isResultLog := filepath.Dir(filepath.Dir(path)) == filepath.Join(state, "results")
		if isResultLog || info.Name() == "journal" {
			frames, err := os.ReadFile(path)
			jobstest.Check(o.t, err)
			ageFrames(frames, age)
			jobstest.Check(o.t, os.WriteFile(path, frames, 0o600))
		}
		jobstest.Check(o.t, os.Chtimes(path, time.Time{}, info.ModTime().Add(-age)))
		if isResultLog {
			o.ageLogName(path, age)
		}
	}
}

// ageLogName changes the time in the name of a log of results, by which a sweep decides to merge it.
func (o *oracleTree) ageLogName(path string, age time.Duration) {
	const layout = "20060102T150405.000000"
	dir, name := filepath.Split(path)
	began, err := time.Parse(layout, name[:len(layout)])
	jobstest.Check(o.t, err)
	jobstest.Check(o.t, os.Rename(path, dir+began.Add(-age).Format(layout)+name[len(layout):]))
}

// ageFrames changes the times of the records and attempts in a file of package journal.
func ageFrames(frames []byte, age time.Duration) {
	editFrames(frames, func(payload []byte) {
		f := frameEditor{rest: payload[1:], age: age}
		switch payload[0] {
		case 'R':
			f.skip(3 + len(journal.Hash{}) + len(jobs.ID{}) + 4)
			f.ageTime()
		case 'T':
			f.ageAttempt()
		case 'E':
			f.ageEvent()
		}
	})
}

// editFrames lets edit change each payload in a file of package journal, whose encode.go has the format.
func editFrames(frames []byte, edit func(payload []byte)) {
	const headerSize = 8
	for len(frames) > headerSize {
		end := headerSize + int(binaryenc.LittleEndian.Uint32(frames))
		if end == headerSize || end > len(frames) { // a killed run has left a partial frame
			return
		}
		payload := frames[headerSize:end]
		edit(payload)
		binaryenc.LittleEndian.PutUint32(frames[4:], crc32.Checksum(payload, crc32.MakeTable(crc32.Castagnoli)))
		frames = frames[end:]
	}
}

// A frameEditor steps through the fields of a frame, and changes times in place.
type frameEditor struct {
	rest []byte
	age  time.Duration
}

func (f *frameEditor) skip(n int) { f.rest = f.rest[n:] }

func (f *frameEditor) int() int {
	v, n := binaryenc.Varint(f.rest)
	f.skip(n)
	return int(v)
}

func (f *frameEditor) string() string {
	n := f.int()
	defer f.skip(n)
	return string(f.rest[:n])
}

// ageTime changes the next field, unless it is zero. All recent times have the same length.
func (f *frameEditor) ageTime() {
	if t, _ := binaryenc.Varint(f.rest); t != 0 {
		binaryenc.PutVarint(f.rest, t-int64(f.age))
	}
	f.int()
}

// ageEvent changes the time of an event, if it has one.
func (f *frameEditor) ageEvent() {
	var e journal.Event
	if json.Unmarshal(f.rest, &e) != nil || e.Time == 0 {
		return
	}
	format := func(t int64) []byte { return strconv.AppendInt(nil, t, 10) }
	copy(f.rest, bytes.Replace(f.rest, format(e.Time), format(e.Time-int64(f.age)), 1))
}

// ageAttempt changes the start and the end of an attempt. The entry for --needs also has the times of edits, as the mtimes of
// its written inputs.
func (f *frameEditor) ageAttempt() {
	f.int() // the state
	f.ageTime()
	f.ageTime()
	f.skip(3*len(journal.Hash{}) + len(jobs.ID{}) + 3) // and three booleans
	f.int()                                            // the ctime
	if f.int() != 1 || f.string() != "\x00needs" {
		return
	}
	for range f.int() {
		f.string() // the name
		f.int()    // the size
		mtime := *f
		f.int()
		f.int()    // the ctime
		f.int()    // whether it is a directory
		f.string() // the sum
		if journal.Role(f.int()) == journal.Written {
			mtime.ageTime()
		}
	}
}
