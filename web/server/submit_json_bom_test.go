package server_test

import (
	"strings"
	"testing"

	"workmanager/jobs"
)

// JSON may have a byte order mark and CRLF line ends. The error for UTF-16 names the encoding.
func TestJSON_acceptsBOMAndRejectsUTF16(t *testing.T) {
	t.Parallel()
	s := startNode(t)
	const mark, job = "\xEF\xBB\xBF", `{"data":"aGVsbG8=","iterations":1}`
	wide := func(text string) string {
		var b strings.Builder
		for _, c := range []byte(text) {
			b.Write([]byte{c, 0})
		}
		return b.String()
	}
	for _, body := range []string{
		mark + job + "\r\n\r\n" + job + "\r\n",
		mark + "\r\n" + job + "\n" + mark + "  " + job, // two files as one
		"\t" + job + " \r\n" + mark + `{ "iterations" : 1, "data":"aGVsbG8=" }`,
	} {
		got := replies(t, s.do("POST", "/v1/jobs/batch", strings.NewReader(body)).body)
		if len(got) != 2 || got[0].Error != nil || got[1].Error != nil {
			t.Errorf("batch %q: %+v", body, got)
		}
	}
	for _, body := range []string{"\xFF\xFE" + wide(job+"\r\n"), wide(job + "\n"), "\xFE\xFF\x00" + wide(job)} {
		got := replies(t, s.do("POST", "/v1/jobs/batch", strings.NewReader(body)).body)
		if len(got) == 0 || got[0].Error == nil || !strings.Contains(got[0].Error.Detail, "UTF-16") {
			t.Errorf("batch %q: %+v, want that UTF-16 is named", body, got)
		}
	}
	const asJSON = "Content-Type: application/json"
	if a := s.do("POST", "/v1/jobs", strings.NewReader(mark+job), asJSON); a.status/100 != 2 {
		t.Errorf("one job behind a mark: %d %s", a.status, a.body)
	}
	s.do("POST", "/v1/jobs", strings.NewReader("\xFF\xFE"+wide(job)), asJSON).refused(t, 400, jobs.CodeMalformed, "UTF-16")
	s.do("POST", "/v1/jobs", strings.NewReader("["+job+"]"), asJSON).refused(t, 400, jobs.CodeMalformed, "one object per line")
	s.do("POST", "/v1/jobs", strings.NewReader("\xEF\xBB"+job), asJSON).refused(t, 400, jobs.CodeMalformed, "begin with {")
}
