package pairtest

import (
	"crypto/sha512"
	"fmt"
	"net/http"
	"testing"
	"time"

	"workmanager/web/api"
)

// setFull makes the disk refuse new jobs, but not the peer's rows, or frees it.
func (n *virtualNode) setFull(isFull bool) {
	n.isFull.Store(isFull)
	n.p.sleep(noticeTime)
}

// invitesRepeat reports whether the refusal of a request has the header Workmanager-Peer-In-Sync.
func (n *virtualNode) invitesRepeat(status int, method, target, body string) bool {
	resp, text := n.request(method, target, body)
	n.p.require(resp.StatusCode == status, "%s: got %d %s, want %d", target, resp.StatusCode, text, status)
	n.p.require(resp.Close || resp.Header.Get(api.HeaderPeerInSync) == "", "%s: the repeat would use the same connection", target)
	return resp.Header.Get(api.HeaderPeerInSync) == "true"
}

func TestFullNode_invitesNoRepeatOfAJobThatItsPeerRefusesToo(t *testing.T) {
	err := runVirtualPair(t, 1, func(p *virtualPair) {
		const full = http.StatusInsufficientStorage
		requireInvited := func(want bool) {
			for _, r := range [][3]string{
				{"PUT", "/enqueue?iterations=2", "data"},
				{"POST", "/v1/jobs", `{"kind": "k", "data": ""}`},
				{"POST", "/v1/kinds/k/jobs", "data"},
				{"POST", "/v1/kinds/k/run", "data"},
				{"PUT", "/v1/run/k", "data"},
			} {
				p.require(p.x.invitesRepeat(full, r[0], r[1], r[2]) == want, "%s: want an invitation to repeat: %v", r[1], want)
			}
		}
		p.settle()

		p.x.setFull(true)
		requireInvited(true)

		p.y.setFull(true)
		requireInvited(false)
		upload := fmt.Sprintf("/v1/contents/%x", sha512.Sum512([]byte("data")))
		p.require(p.x.invitesRepeat(full, "PUT", upload, "data"), "the 507 of an upload invites no repeat")

		p.y.setFull(false)
		requireInvited(true)
		p.x.setFull(false)
	})
	if err != nil {
		t.Error(err)
	}
}

func TestFullNode_invitesNoRepeatOfAnInputThatFitsAtNeitherNode(t *testing.T) {
	err := runUnstartedPair(t, 1, func(p *virtualPair) {
		const inputBytes = 100 << 10
		for _, n := range []*virtualNode{p.x, p.y} {
			n.cfg.Limits.InputBytes, n.cfg.Limits.ContentBytes = inputBytes, 10*inputBytes
			n.replaceDisk()
		}
		p.settle()

		input := func(i int) string { return fmt.Sprintf("%*d", inputBytes, i) }
		for i := range 9 { // new inputs stop a little before the limit
			resp, text := p.x.request("POST", "/v1/kinds/k/jobs", input(i))
			p.require(resp.StatusCode/100 == 2, "job %d: got %d %s", i, resp.StatusCode, text)
		}
		p.sleep(5 * time.Second)

		p.require(!p.x.invitesRepeat(http.StatusInsufficientStorage, "POST", "/v1/kinds/k/jobs", input(9)), "got an invitation to repeat")
	})
	if err != nil {
		t.Error(err)
	}
}

func TestStoppingNode_invitesARepeatWhileItsPeerIsInSync(t *testing.T) {
	err := runVirtualPair(t, 1, func(p *virtualPair) {
		const stopping = http.StatusServiceUnavailable
		p.settle()

		p.x.api.Stop()
		p.require(p.x.invitesRepeat(stopping, "POST", "/v1/kinds/k/jobs", "data"), "a submit is not invited to repeat")
		p.require(p.x.invitesRepeat(stopping, "POST", "/v1/work/k", ""), "a lease is not invited to repeat")

		p.y.crash()
		p.await("x, which is alone, invites no repeat", func() bool { return !p.x.invitesRepeat(stopping, "POST", "/v1/kinds/k/jobs", "data") })
		p.y.start()
		p.x.restart()
	})
	if err != nil {
		t.Error(err)
	}
}
