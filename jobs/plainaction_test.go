package jobs_test

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"

	"workmanager/jobs"
)

func TestPlainAction_isTheCanonicalForm(t *testing.T) {
	for _, input := range [][]byte{nil, jobs.EmptyContent.Sum[:]} {
		a := jobs.Action{Kind: "Mail_2.x+y@3-"}
		if input != nil {
			a.Input = jobs.Value(input).String()
		}
		if want, err := json.Marshal(a); err != nil || !bytes.Equal(jobs.PlainAction(a.Kind, input), want) {
			t.Errorf("PlainAction = %s, want %s (%v)", jobs.PlainAction(a.Kind, input), want, err)
		}
	}
}

func FuzzDecodeAction(f *testing.F) {
	for _, seed := range []string{
		`{"kind":"k"}`, `{"kind":"k","input":"ab"}`, `{"kind":"}`, `{"kind":"k","input":"}`, `{"kind":"k","program":"p"}`,
		`{"kind":"k","input":"a","input":"b"}`, `{"kind":"\u006b"}`, "{\"kind\":\"\xff\"}",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var want jobs.Action
		wantErr := json.Unmarshal(b, &want)
		got, err := jobs.DecodeAction(b)
		if (err == nil) != (wantErr == nil) || err == nil && !reflect.DeepEqual(got, want) {
			t.Errorf("DecodeAction(%q) = %+v, %v; package json gives %+v, %v", b, got, err, want, wantErr)
		}
	})
}
