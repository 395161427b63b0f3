package journal

import (
	"slices"
	"strings"
)

// maxReceiptFiles bounds the files of one Receipt record, so that its frame is valid even with the longest names.
const maxReceiptFiles = 10_000

// Receipts returns the Receipt records for the files that a host has returned during an attempt. started is the attempt's
// record.
func Receipts(started *Record, files []File) (records []Record) {
	for part := range slices.Chunk(files, maxReceiptFiles) {
		records = append(records, Record{Job: started.Job, ID: started.ID, State: Receipt, Revision: started.Revision, Files: part})
	}
	return records
}

// EachReceipt calls visit for the run's Receipt records in the history and in its scope, oldest first. It skips what
// cannot be read.
func (j *Journal) EachReceipt(visit func(*Record)) {
	state, run := j.view.state, j.view.run
	history, _ := ScopeSegments(state, "")
	history = slices.DeleteFunc(history, func(s *Segment) bool { return !strings.Contains(s.Name, runNamePart(run)) })
	current, _ := ScopeSegments(state, j.view.scope)
	for _, s := range slices.Concat(history[max(0, len(history)-maxEarlierSegments):], current) {
		if s.ReadInvocation() != nil || s.Invocation == nil || s.Invocation.Run != run {
			continue
		}
		_, _ = s.scan(0, func(_ int64, frame []byte) error {
			payload := frame[frameHeaderSize:]
			if !isRecord(payload) || decodeHeader(payload).state != Receipt {
				return nil
			}
			if r, err := decodeRecord(payload); err == nil {
				visit(r)
			}
			return nil
		})
	}
}
