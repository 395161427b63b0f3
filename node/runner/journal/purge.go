package journal

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"workmanager/jobs"
)

// Purge erases the names, arguments, errors, outputs and logs of the jobs for which isPurged is true. Their
// records are overwritten in place, so the invocation may be live. Purge returns the number of records
// of other jobs.
func (s *Segment) Purge(isPurged func(jobs.ID) bool) (remaining int, err error) {
	f, err := os.OpenFile(s.path(journalName), os.O_WRONLY, 0)
	if err != nil {
		return 0, fmt.Errorf("erase the jobs from the journal: %w", err)
	}
	defer f.Close()
	_, err = s.scan(0, func(offset int64, frame []byte) error {
		r, err := decodeRecord(frame[frameHeaderSize:])
		if err != nil || r.ID == (jobs.ID{}) || r.State == Purged {
			return nil
		}
		if !isPurged(r.ID) {
			remaining++
			return nil
		}
		s.RemoveLiveLog(r.ID)
		if err := errors.Join(s.EraseBlob(r.Output), s.EraseBlob(r.Log)); err != nil {
			return err
		}
		erased := make([]byte, len(frame))
		appendRecord(erased[:0], &Record{Job: r.Job, ID: r.ID, State: Purged, Origin: r.Origin, Revision: r.Revision, Time: r.Time, Generation: r.Generation})
		_, err = f.WriteAt(fillFrameHeader(erased), offset)
		return err
	})
	if err = errors.Join(err, syncPaths([]string{s.path(outputsName), s.Dir}), f.Sync()); err != nil {
		return remaining, fmt.Errorf("erase the jobs from the journal: %w", err)
	}
	return remaining, nil
}

// EraseCommand removes the command's arguments from the segment's Invocation.
func (s *Segment) EraseCommand() error {
	_, err := s.scan(0, func(offset int64, frame []byte) error {
		e, err := decodeEntry(frame[frameHeaderSize:])
		if err != nil || e.Invocation == nil {
			return io.EOF
		}
		inv := e.Invocation
		inv.Command = inv.Command[:min(len(inv.Command), 1)]
		erased := bytes.Repeat([]byte{' '}, len(frame))
		copy(erased, encodeJSON(typeInvocation, inv))
		path := s.path(journalName)
		return cmp.Or(overwrite(path, offset, fillFrameHeader(erased)), syncPaths([]string{path}), io.EOF)
	})
	return ignoreEOF(err)
}

// EraseBlob deletes or overwrites the bytes of a blob.
func (s *Segment) EraseBlob(b Blob) (err error) {
	path, offset := s.blobPath(b)
	switch b.Location {
	case InFile:
		err = os.Remove(path)
	case InOutputs:
		err = overwrite(path, offset, make([]byte, b.Size))
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func overwrite(path string, offset int64, data []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, offset)
	return errors.Join(err, f.Close())
}
