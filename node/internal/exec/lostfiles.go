package exec

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"workmanager/jobs"
)

// lostFilesPrefix starts the last line of a job's stored stderr if the job left files in the
// temporary directory on a worker. A JSON array of their names follows. The names are part of
// stderr because nodes store and replicate that.
const lostFilesPrefix = "\nworkmanager: files left on the worker and deleted: "

// The list of lost files has at most this many names and bytes. A last entry counts the others.
const (
	maxLostFiles = 100
	maxLostBytes = 16 << 10
)

// AppendLostFiles appends names to a job's stderr, within jobs.MaxStderrBytes.
func AppendLostFiles(stderr []byte, names []string) []byte {
	if len(names) == 0 {
		return stderr
	}
	for n := min(len(names), maxLostFiles); ; n /= 2 {
		listed := slices.Clip(names[:n])
		if n < len(names) {
			listed = append(listed, fmt.Sprintf("(%d more)", len(names)-n))
		}
		if list, _ := json.Marshal(listed); len(list) <= maxLostBytes { // strings always encode
			return Tail(slices.Concat(stderr, []byte(lostFilesPrefix), list, []byte("\n")), jobs.MaxStderrBytes)
		}
	}
}

// CutLostFiles splits the stored stderr of a job into the program's own stderr and the names of the
// files the job created, changed or removed on the worker.
func CutLostFiles(stored []byte) (stderr []byte, names []string) {
	stderr, list, ok := bytes.CutLast(stored, []byte(lostFilesPrefix))
	if !ok || json.Unmarshal(list, &names) != nil {
		return stored, nil
	}
	return stderr, names
}

// warningPrefix starts the line with which a worker appends Result.Warning to a job's stderr.
const warningPrefix = "workmanager: warning: "

// FindWarning returns the Result.Warning in the last line of a job's stderr from a worker, or "".
func FindWarning(stderr []byte) string {
	stderr = bytes.TrimSuffix(stderr, []byte("\n"))
	line := stderr[bytes.LastIndexByte(stderr, '\n')+1:]
	warning, ok := bytes.CutPrefix(line, []byte(warningPrefix))
	if !ok || !bytes.Contains(warning, []byte("after the program had exited")) {
		return ""
	}
	return string(warning)
}
