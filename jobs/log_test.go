package jobs

import (
	"reflect"
	"testing"
)

func TestLog_separatesStreamsAndJoinsThemAsBefore(t *testing.T) {
	for joined, l := range map[string]Log{
		"out\nerr":   {Stdout: []byte("out"), StdoutSize: 3, Stderr: []byte("err")},
		"end\nerr\n": {Stdout: []byte("end\n"), StdoutSize: 1 << 40, Stderr: []byte("err\n")},
		"out":        {Stdout: []byte("out"), StdoutSize: 3, Stderr: []byte{}},
		"binary":     {Stdout: []byte{}, StdoutSize: 9, Stderr: []byte("binary")},
		"only":       {Stderr: []byte("only")},

		"x" + logSeparatorStart + "-1" + logSeparatorEnd: {Stderr: []byte("x" + logSeparatorStart + "-1" + logSeparatorEnd)},
		"x" + logSeparatorStart + "0" + logSeparatorEnd:  {Stderr: []byte("x" + logSeparatorStart + "0" + logSeparatorEnd)},
	} {
		if got := DecodeLog(l.Encode()); !reflect.DeepEqual(got, l) || string(got.Joined()) != joined {
			t.Errorf("%q: decoded %+v, joined %q", joined, got, got.Joined())
		}
	}
}
