package server

import (
	"encoding/hex"
	"net/http"

	"workmanager/jobs"
)

// enqueue serves PUT /enqueue, which submits one job and responds with exactly {"Work ID":"<uuid>"}. It is the
// hot path for small jobs, so the response is built by hand.
func (s *submitServer) enqueue(w http.ResponseWriter, r *http.Request) error {
	if err := s.gate.AcceptsUpload(r); err != nil {
		return err
	}
	sub, err := s.readEnqueueRequest(w, r, enqueueQuery, "give it in the query, as in /enqueue?iterations=1000")
	if err != nil {
		return err
	}
	defer releaseUploads(&sub.TaskSpec)
	out, err := s.enqueueOne(w, r, &sub)
	if err != nil {
		return err
	}
	h := w.Header()
	h["Content-Type"] = headerJSON
	h["Content-Length"] = workIDLength
	setDurability(h, out.Durability)
	var buf [workIDBytes]byte
	b := append(buf[:0], `{"Work ID":"`...)
	b = appendID(b, out.Job.ID)
	_, _ = w.Write(append(b, `"}`...)) // a client disconnect is not an error
	return nil
}

const workIDBytes = len(`{"Work ID":"`) + 36 + len(`"}`)

// workIDLength is workIDBytes as the value of a Content-Length header.
var workIDLength = []string{"50"}

// appendID appends the canonical form of id.
func appendID(b []byte, id jobs.ID) []byte {
	b = hex.AppendEncode(b, id[:4])
	b = append(b, '-')
	b = hex.AppendEncode(b, id[4:6])
	b = append(b, '-')
	b = hex.AppendEncode(b, id[6:8])
	b = append(b, '-')
	b = hex.AppendEncode(b, id[8:10])
	b = append(b, '-')
	return hex.AppendEncode(b, id[10:])
}
