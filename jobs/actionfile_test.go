package jobs_test

import (
	"crypto/sha512"
	"strings"
	"testing"

	"workmanager/jobs"
)

// upload is an Upload with a hash and size, but no stored bytes.
type upload string

func (u upload) Content() jobs.Content {
	return jobs.Content{Sum: sha512.Sum512([]byte(u)), Size: int64(len(u))}
}
func (upload) Release() {}

func withFiles(program string, paths ...string) *jobs.TaskSpec {
	o := &jobs.TaskSpec{ID: jobs.ID{1}, Action: jobs.Action{Kind: "k", Program: program}}
	for _, p := range paths {
		name, executable := strings.CutSuffix(p, "*")
		o.Files = append(o.Files, jobs.TaskSpecFile{Path: name, Executable: executable, Upload: upload(name)})
	}
	return o
}

func TestOrder_validatesFilePaths(t *testing.T) {
	for _, c := range []struct {
		program string
		paths   []string
		wrong   string // part of the error
	}{
		{"", []string{"b", "a/b", "a/c", "a-b", "ä b", "..a", "a/..b"}, ""},
		{"ffmpeg", nil, ""},
		{"tool", []string{"tool*"}, ""},
		{"bin/tool", []string{"bin/tool*"}, ""},
		{"./tool", []string{"tool*"}, ""},
		{"./bin//tool", []string{"bin/tool*"}, ""},
		{"./tool", []string{"tool"}, "not the path of one of the files"},
		{"./tool", nil, "not the path of one of the files"},
		{"bin/tool", []string{"bin/tool"}, "not executable"},
		{"bin/tool", nil, "not the path of one of the files"},
		{"/bin/sh", nil, "not the path of one of the files"},
		{"..", nil, "not the name of a program"},
		{"a\x00b", nil, "not the name of a program"},
		{strings.Repeat("x", 256), nil, "not the name of a program"},
		{"", []string{""}, "no path"},
		{"", []string{"/etc/passwd"}, "absolute"},
		{"", []string{"../x"}, "inside the program's working directory"},
		{"", []string{"a/../../x"}, "inside the program's working directory"},
		{"", []string{"."}, "inside the program's working directory"},
		{"", []string{".."}, "inside the program's working directory"},
		{"", []string{"a/../x"}, `write "x"`},
		{"", []string{"./x"}, `write "x"`},
		{"", []string{"a//x"}, `write "a/x"`},
		{"", []string{"a/"}, `write "a"`},
		{"", []string{"a\x00"}, "UTF-8"},
		{"", []string{"a\xff"}, "UTF-8"},
		{"", []string{"a/" + strings.Repeat("x", 256)}, "255 bytes"},
		{"", []string{"a", "a"}, "duplicate path"},
		{"", []string{"a", "a-b", "a/b"}, `"a" is both a file and a directory containing "a/b"`},
		{"", []string{"a/b/c/d", "a/b"}, "a directory containing"},
	} {
		_, _, err := withFiles(c.program, c.paths...).Job()
		switch {
		case c.wrong == "" && err != nil:
			t.Errorf("program %q, files %q: %v", c.program, c.paths, err)
		case c.wrong != "" && (jobs.CodeOf(err) != jobs.CodeInvalid || !strings.Contains(err.Error(), c.wrong)):
			t.Errorf("program %q, files %q: %v, want an error containing %q", c.program, c.paths, err, c.wrong)
		}
	}
	var many []string
	for i := range 1000 {
		many = append(many, strings.Repeat("x", i%200+1)+"/"+strings.Repeat("y", i/200+1))
	}
	if _, _, err := withFiles("", many...).Job(); err == nil || !strings.Contains(err.Error(), "65536 are allowed") {
		t.Errorf("1000 files: %v", err)
	}
}

// The order of the files does not matter, and a job without files encodes without the member "files".
func TestOrder_filesEncodeCanonically(t *testing.T) {
	_, a, err := withFiles("", "b", "a*").Job()
	_, b, err2 := withFiles("", "a*", "b").Job()
	if err != nil || err2 != nil || string(a) != string(b) || !strings.Contains(string(a), `"files":[{"path":"a","sha512":"1f40fc92da`) {
		t.Errorf("%s and %s (%v, %v)", a, b, err, err2)
	}
	_, a, err = withFiles("./k", "k*").Job()
	_, b, err2 = withFiles("", "k*").Job()
	if err != nil || err2 != nil || string(a) != string(b) {
		t.Errorf("./k and k, of the kind k: %s and %s (%v, %v)", a, b, err, err2)
	}
	if _, text, err := withFiles("").Job(); err != nil || string(text) != `{"kind":"k"}` {
		t.Errorf("without files: %s, %v", text, err)
	}
}
