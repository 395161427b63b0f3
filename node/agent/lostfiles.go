package agent

import (
	"bytes"
	"encoding/json"
)

// lostFilesPrefix starts the last line of a job's stored stderr if the job left files in its
// temporary directory on a worker. A JSON array of their names follows. The names are part of
// stderr because every released node stores and replicates that.
const lostFilesPrefix = "\nworkmanager: files left on the worker and deleted: "

// CutLostFiles splits the stored stderr of a job into the program's own stderr and the names
// of the files that the job created, changed or removed on its worker.
func CutLostFiles(stored []byte) (stderr []byte, names []string) {
	i := bytes.LastIndex(stored, []byte(lostFilesPrefix))
	if i < 0 || json.Unmarshal(stored[i+len(lostFilesPrefix):], &names) != nil {
		return stored, nil
	}
	return stored[:i], names
}
