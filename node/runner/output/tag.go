package output

import (
	"bytes"
	"io"
)

// TagLines returns a reader that puts tag before each line of r. A carriage return also starts a
// line, so a progress bar stays tagged.
func TagLines(r io.Reader, tag string) io.Reader {
	if tag == "" {
		return r
	}
	return &tagReader{r: r, tag: tag}
}

type tagReader struct {
	r         io.Reader
	tag       string
	isMidLine bool
	untagged  []byte // read from r, and not yet copied to ready
	buf       [4 << 10]byte
	ready     bytes.Buffer
	err       error
}

func (t *tagReader) Read(p []byte) (int, error) {
	for t.ready.Len() == 0 && len(t.untagged) == 0 && t.err == nil {
		var n int
		n, t.err = t.r.Read(t.buf[:])
		t.untagged = t.buf[:n]
	}
	for len(t.untagged) > 0 && t.ready.Len() < len(p) {
		if !t.isMidLine {
			t.ready.WriteString(t.tag)
		}
		end := bytes.IndexAny(t.untagged, "\n\r") + 1
		t.isMidLine = end == 0
		if t.isMidLine {
			end = len(t.untagged)
		}
		t.ready.Write(t.untagged[:end])
		t.untagged = t.untagged[end:]
	}
	if t.ready.Len() == 0 && len(t.untagged) == 0 {
		return 0, t.err
	}
	return t.ready.Read(p)
}
