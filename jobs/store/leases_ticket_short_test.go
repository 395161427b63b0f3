package store_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// The last release issues short tickets while it does not know its peer's protocol.
func TestReport_acceptsAShortTicket(t *testing.T) {
	const prefixBytes, sumBytes = 20, 12
	k := newTaskStore(t)
	j := k.submit(1, []byte("in"))
	prefix := jobstest.Must(base64.RawURLEncoding.DecodeString(k.lease("w").Ticket))[:prefixBytes]
	signer := hmac.New(sha256.New, k.Leases.TicketKeys()[0])
	signer.Write(prefix)
	short := base64.RawURLEncoding.EncodeToString(signer.Sum(prefix)[:prefixBytes+sumBytes])

	if _, err := k.complete(short, []byte("out")); err != nil || k.job(j.ID).Rank != jobs.Completed {
		t.Errorf("got the error %v and %+v, want a completed job", err, k.job(j.ID))
	}
}
