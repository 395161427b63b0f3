package sync

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/sync/gossip"
	"workmanager/sync/wire"
)

// callPaths are the calls of the peer that have a body.
var callPaths = []string{"/peer/gc", "/peer/fetch", "/peer/leased", "/peer/pull", "/peer/summary", "/peer/quarantine", "/peer/content", "/peer/report"}

// FuzzCalls: whatever the peer sends in a body, it gets a response of a known
// kind, and nothing panics. The fuzzer knows the fields of a call, so that it
// also reaches the code after the checks.
func FuzzCalls(f *testing.F) {
	id := peerIdentity()
	who, err := json.Marshal(caller{id.Node, id.Cluster, id.Store, id.Boot, [2]int{id.ProtoMin, id.ProtoMax}})
	if err != nil {
		f.Fatal(err)
	}
	for n := range callPaths {
		f.Add(byte(n), []byte(`,"max":5,"top":3,"key":"k","again":true}`), true)
		f.Add(byte(n), []byte(`,"schema":3,"floor":1,"age":1000000,"bounds":[0,5,9]}`), true)
		f.Add(byte(n), []byte(`,"cut":{"from":0,"to":9},"list":{"from":0,"to":100},"ids":["00000000-0000-0000-0000-000000000000"],"recount":true}`), true)
		f.Add(byte(n), []byte(`,"adopt":["AAEC"],"resend":["01000000-0000-0000-0000-000000000000"],"ended":{"at":"2026-01-01T00:00:00Z"}}`), true)
		f.Add(byte(n), []byte(`,"sum":"00","rows":[{"worker":"w","turn":1,"barred":true,"since":1000000,"said":"0102030405060708"},{"worker":""}],"more":true}`), true)
		f.Add(byte(n), []byte(`{"node":1}`), false)
		f.Add(byte(n), wire.EncodeFloorRequest(wire.FloorRequest{Identity: id, Floor: time.Unix(1<<30, 0), Head: 9}), false)
		f.Add(byte(n), []byte(`,"max":-9223372036854775808,"top":1e3,"bounds":[9,1],"list":{"from":-1,"to":-5}}`), true)
	}
	for _, row := range goldenRows(f) {
		f.Add(byte(3), fmt.Appendf(nil, `,"adopt":[%s]}`, row), true)
	}
	f.Fuzz(func(t *testing.T, path byte, body []byte, let bool) {
		if let {
			body = append(bytes.TrimSuffix(bytes.Clone(who), []byte("}")), body...)
		}
		c := &clock{}
		x := newShelved("a", 1, c.now)
		for n := range 3 {
			x.s.put(newJob(n, "a"))
		}
		x.up(t)
		rec := httptest.NewRecorder()
		x.Handler().ServeHTTP(rec, httptest.NewRequest("POST", callPaths[int(path)%len(callPaths)], bytes.NewReader(body)))
		switch rec.Code {
		case http.StatusOK, http.StatusBadRequest, http.StatusConflict, http.StatusUpgradeRequired, http.StatusServiceUnavailable:
		default:
			t.Errorf("%s %q: %d %s", callPaths[int(path)%len(callPaths)], body, rec.Code, rec.Body)
		}
		if !json.Valid(rec.Body.Bytes()) {
			t.Errorf("%q: the answer is no JSON: %q", body, rec.Body)
		}
	})
}

// FuzzReplies: a reply of the peer is decoded to possible values, or rejected;
// the decoded values have the right lengths.
func FuzzReplies(f *testing.F) {
	f.Add([]byte(`{"results":[{"id":"01000000-0000-0000-0000-000000000000","value":"AA==","iterations":5,"done_at":1}]}`), 200)
	f.Add([]byte(`{"row":"AAEC","leased":true,"done":18446744073709551615,"rate":1e308,"worker":"w"}`), 200)
	f.Add([]byte(`{"ids":["01000000-0000-0000-0000-000000000000"]}`), 200)
	f.Add([]byte(`{"code":"stranger","detail":"x"}`), 409)
	f.Add([]byte(`{"floor":1,"digests":[{"rows":1,"lo":4294967295,"hi":1}],"cuts":[1,2],"sums":[{"id":"01000000-0000-0000-0000-000000000000","sum":"7"}],"standing":[{"found":true,"row":"AA=="}]}`), 200)
	f.Add(wire.EncodeFloorReply(wire.FloorReply{Identity: peerIdentity(), Floor: time.Unix(1<<30, 0), Head: 9}), 200)
	for _, row := range goldenRows(f) {
		f.Add(fmt.Appendf(nil, `{"row":%s,"leased":true}`, row), 200)
	}
	f.Fuzz(func(t *testing.T, body []byte, status int) {
		if status < 200 || status > 599 || status == 204 || status == 304 {
			t.Skip()
		}
		c := &clock{}
		x := newShelved("a", 1, c.now)
		x.up(t)
		x.net.client = &http.Client{Transport: answers(func() *http.Response {
			return &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(bytes.NewReader(body))}
		})}
		x.Alive(gossip.Member{Node: "b", API: "127.0.0.1:1"})
		for _, id := range []jobs.ID{{1}, {}} {
			v, found, err := x.Find(t.Context(), id)
			if found && (err != nil || status != 200 || v.ID != id) {
				t.Errorf("Find = %+v, %v of %d %q", v, err, status, body)
			}
		}
		got, err := x.Pull(t.Context(), PullCall{Do: PullHold, Top: 10})
		if err == nil && status != 200 {
			t.Errorf("Pull = %v of %d", got, status)
		}
	})
}

type answers func() *http.Response

func (a answers) RoundTrip(*http.Request) (*http.Response, error) { return a(), nil }

// goldenRows returns the payloads of package wire's golden rows, as JSON strings.
func goldenRows(f *testing.F) (rows [][]byte) {
	names, _ := filepath.Glob("wire/testdata/row_*.hex") // the pattern is valid
	if len(names) == 0 {
		f.Fatal("no golden rows")
	}
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			f.Fatal(err)
		}
		_, payload, err := wire.NewFrameReader(hex.NewDecoder(bytes.NewReader(bytes.Join(bytes.Fields(text), nil)))).Next()
		if err != nil {
			f.Fatalf("%s: %v", name, err)
		}
		rows = append(rows, wire.EncodeBody(payload))
	}
	return rows
}
