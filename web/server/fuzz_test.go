package server_test

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"math/big"
	"reflect"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/web/server"
	"workmanager/web/server/upload"
)

const fuzzMax = 1 << 20

// wantBase64 reads a JSON string of base64; line breaks are none.
func wantBase64(raw json.RawMessage) ([]byte, bool) {
	var s string
	if len(raw) == 0 || raw[0] != '"' || json.Unmarshal(raw, &s) != nil || strings.ContainsAny(s, "\r\n") {
		return nil, false
	}
	data, err := base64.StdEncoding.DecodeString(s)
	return data, err == nil && len(data) > 0
}

// deep reports whether a text is nested deeper than we read.
func deep(b []byte) bool {
	return bytes.Count(b, []byte("["))+bytes.Count(b, []byte("{")) >= upload.MaxDepth
}

// FuzzBatchLine holds the fast reading of a line to the slow one, and that to
// encoding/json.
func FuzzBatchLine(f *testing.F) {
	for _, s := range []string{
		`{"data":"aGVsbG8=","iterations":5}`, `{"iterations": 9007199254740992, "data": "QQ==", "priority": 9, "key": "a/b"}`, `{"data":"","iterations":5}`,
		`{"data":"QQ==","iterations":0}`, `{"data":"QQ==","iterations":9007199254740993}`, `{"data":"QQ==","iterations":5,"key":""}`, `{"data":"QQ==","iterations":5,"key":null,"priority":null}`,
		`{"data":"QQ==","iterations":5,"checkpoints":3}`, `{"checkpoints":1001,"data":"QQ==","iterations":5}`, `{"data":"QQ==","iterations":5,"checkpoints":null}`, `{"data":"QQ==","iterations":5,"checkpoints":1,"checkpoints":2}`,
		`{"data":"QQ==","iterations":1.0}`, `{"data":"QQ==","iterations":"5"}`, `{"data":"QQ==","iterations":5,"x":1}`, `{"data":"QQ==","data":"QUI=","iterations":5}`, `{"data":"Q\u0051==","iterations":5}`,
		`{"data":"QQ==","iterations":007}`, `{"data":"QQ==","iterations":5,"priority":10}`, `{"data":"QQ==","iterations":5,"priority":-1}`, `{"data":"QQ==","iterations":5} `, `{"data":"QQ==","iterations":5}x`, `{"DATA":"QQ==","iterations":5}`,
		"{\"data\":\"QQ\r==\",\"iterations\":5}", "{\"data\":\"QQ\r\r\r\r==\",\"iterations\":5}", `{"data":"QQ==","iterations":5,"key":"a\"b"}`, `{"data":"QQ==" ,"iterations" :5	}` + "\r",
		`{"kind":"k","key":"a","data":"QQ=="}`, `{"data":"QUI=", "priority": 9, "kind": "k@1"}`, `{"kind":"k"}`, `{"kind":"k","data":""}`, `{"kind":"","data":"QQ=="}`,
		`{"kind":"a b","data":"QQ=="}`, `{"kind":"\u006b","data":"QQ=="}`, `{"kind":null,"data":"QQ=="}`, `{"kind":"k","kind":"l","data":"QQ=="}`, `{"kind":5,"data":"QQ=="}`,
		`{"kind":"k","data":"QQ==","iterations":5}`, `{"kind":"k","data":"QQ==","checkpoints":0}`, `{"kind":"k","data":"QQ==","retries":0}`, `{"kind":"k","data":"Q!=="}`,
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, line []byte) {
		if deep(line) || len(line) > 1000 {
			t.Skip()
		}
		slow, err := server.SlowLine(line, fuzzMax)
		if fast, ok := server.FastLine(line, fuzzMax); ok && (err != nil || !reflect.DeepEqual(fast, slow)) {
			t.Fatalf("%q: fast %+v, slow %+v, %v", line, fast, slow, err)
		}
		if slow.IsProgram() || bytes.Contains(line, []byte(`"kind"`)) { // wantLine knows only hash jobs
			return
		}
		want, ok := wantLine(line)
		if ok != (err == nil) || ok && want != slow.Key() {
			t.Fatalf("%q: error %v, key %q, want %q, %v", line, err, slow.Key(), want, ok)
		}
	})
}

// usualReports are completions as the JavaScript and Python workers write them.
var usualReports = []string{
	`{"lease":"a.b-c_1","type":"application/json","output":"QUI="}`,
	`{"lease": "a", "output": "", "type": "text/plain; charset=utf-8"}` + "\n",
}

// FuzzReportLine holds the fast reading of a report to encoding/json.
func FuzzReportLine(f *testing.F) {
	for _, s := range append([]string{
		`{}`, `{"lease":"a"}`, `{"lease":"a",}`, `{"lease":"a"}}`, `{"lease":"a" "type":"b"}`, `{"lease":"a`, `{"lease":}`, `{"lease":1}`, `{"LEASE":"a"}`,
		`{"lease":"a","lease":"b"}`, `{"lease":"\u0061"}`, `{"lease":"a\","type":"b"}`, "{\"lease\":\"a\tb\"}", "{\"type\":\"\xff\"}", `{"lease":"a","final":true}`,
		`{"output":null}`, `{"output":1234}`, `{"output":"QQ"}`, `{"output":"QR=="}`, `{"output":"===="}`, `{"output":"Q\/=="}`, "{\"output\":\"QQ\r\r\r\r==\"}", `{"output":"QUI=","output":"QQ=="}`,
	}, usualReports...) {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, line []byte) {
		fast, ok := server.FastReport(line)
		if !ok {
			return
		}
		if slow, err := server.SlowReport(line); err != nil || !reflect.DeepEqual(fast, slow) {
			t.Fatalf("%q: fast %+v, slow %+v, %v", line, fast, slow, err)
		}
	})
}

func TestReportLine_usualReportsTakeTheFastPath(t *testing.T) {
	for _, line := range usualReports {
		if _, isFast := server.FastReport([]byte(line)); !isFast {
			t.Errorf("%s took the slow path", line)
		}
	}
}

func TestBatchLine_usualLinesTakeTheFastPath(t *testing.T) {
	for _, line := range []string{`{"data":"QQ==","iterations":5}`, `{"kind":"k","key":"a","priority":1,"data":"QQ=="}`} {
		if _, isFast := server.FastLine([]byte(line), fuzzMax); !isFast {
			t.Errorf("%s took the slow path", line)
		}
	}
}

// wantLine reads a line with encoding/json and returns its key.
func wantLine(line []byte) (key string, ok bool) {
	var m map[string]json.RawMessage
	if json.Unmarshal(line, &m) != nil {
		return "", false
	}
	if _, good := wantBase64(m["data"]); !good {
		return "", false
	}
	in := func(name string, min, max int64, need bool) bool {
		raw, has := m[name]
		if !has || string(raw) == "null" {
			return !need
		}
		if _, exponent, _ := strings.Cut(strings.ToLower(string(raw)), "e"); len(strings.TrimLeft(exponent, "+-")) > 3 {
			return false
		}
		n, good := new(big.Rat).SetString(string(raw))
		return good && n.IsInt() && n.Num().Cmp(big.NewInt(min)) >= 0 && n.Num().Cmp(big.NewInt(max)) <= 0
	}
	if !in("iterations", 1, jobs.MaxIterations, true) || !in("priority", 0, jobs.MaxPriority, false) || !in("checkpoints", 0, jobs.MaxKeep, false) {
		return "", false
	}
	if raw, has := m["key"]; has && json.Unmarshal(raw, &key) != nil {
		return "", false
	}
	for _, c := range []byte(key) {
		if c < 0x21 || c > 0x7E {
			return "", false
		}
	}
	for name := range m {
		switch name {
		case "data", "iterations", "key", "priority", "checkpoints":
		default:
			return "", false
		}
	}
	return key, len(key) <= jobs.MaxKeyBytes
}

func FuzzWhole(f *testing.F) {
	for _, s := range []string{"", "+7", " 7 ", "007", "1_000", "_1", "1__0", "1_", "-3", "- 3", "1.5", "1e3", "99999999999999999999", "-99999999999999999999"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		got, ok := server.Whole(s)
		bare := strings.TrimSpace(s)
		digits := strings.TrimLeft(bare, "+-")
		good := len(bare)-len(digits) <= 1 && digits != "" && !strings.Contains(digits, "__") && !strings.HasPrefix(digits, "_") && !strings.HasSuffix(digits, "_") &&
			strings.Trim(digits, "0123456789_") == ""
		if ok != good {
			t.Fatalf("Whole(%q) ok = %v, want %v", s, ok, good)
		}
		if !ok {
			return
		}
		want, _ := new(big.Int).SetString(strings.ReplaceAll(bare, "_", ""), 10)
		if want.IsInt64() && want.CmpAbs(big.NewInt(1<<62)) < 0 && want.Int64() != got {
			t.Fatalf("Whole(%q) = %d, want %v", s, got, want)
		}
		if want.Sign() != big.NewInt(got).Sign() {
			t.Fatalf("Whole(%q) = %d, want the sign of %v", s, got, want)
		}
	})
}
