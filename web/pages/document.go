package pages

import (
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"strconv"
	"strings"
	"sync"
)

// mediaTypes maps file extensions to media types. The operating system's table is not used, because it differs between
// systems, and a browser does not run a script that has the wrong type.
var mediaTypes = map[string]string{
	".html": "text/html; charset=utf-8",
	".css":  "text/css; charset=utf-8",
	".js":   "text/javascript; charset=utf-8",
	".mjs":  "text/javascript; charset=utf-8",
	".py":   "text/x-python; charset=utf-8",
	".json": "application/json",
	".yaml": "application/yaml",
	".png":  "image/png",
	".svg":  "image/svg+xml",
	".txt":  "text/plain; charset=utf-8",
	"":      "text/plain; charset=utf-8",
}

// pagePolicy is the Content-Security-Policy of the pages: it allows only our own
// files, no inline script or style, and no conversion of a string to markup.
const pagePolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; worker-src 'self'; " +
	"base-uri 'none'; form-action 'self'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types workmanager"

// document is an embedded file. It never changes while the process runs, so its entity tag is computed once,
// and clients revalidate their copies with it.
type document struct {
	body      []byte
	mediaType string
	etag      func() string
	length    string // the Content-Length header
	policy    string // the Content-Security-Policy header
}

func newDocument(mediaType string, body []byte) document {
	etag := sync.OnceValue(func() string {
		sum := sha256.Sum256(body)
		return `"` + hex.EncodeToString(sum[:16]) + `"`
	})
	return document{body: body, mediaType: mediaType, etag: etag, length: strconv.Itoa(len(body)), policy: pagePolicy}
}

// ServeHTTP responds with the document, or with 304 if the client has it already.
func (d document) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("ETag", d.etag())
	h.Set("Cache-Control", "no-cache")
	h.Set("Content-Security-Policy", d.policy)
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	if matchesETag(r.Header.Values("If-None-Match"), d.etag()) {
		w.WriteHeader(http.StatusNotModified)
		return
	}
	h.Set("Content-Type", d.mediaType)
	h.Set("Content-Length", d.length)
	w.WriteHeader(http.StatusOK)
	if r.Method != http.MethodHead {
		_, _ = w.Write(d.body) // a client disconnect is not an error
	}
}

// matchesETag reports whether an If-None-Match names etag. The comparison is
// weak, as RFC 9110 requires for this header, because a proxy may have weakened the tag.
func matchesETag(ifNoneMatch []string, etag string) bool {
	for tag := range strings.SplitSeq(strings.Join(ifNoneMatch, ","), ",") {
		tag = strings.TrimPrefix(strings.TrimSpace(tag), "W/")
		if tag == etag || tag == "*" {
			return true
		}
	}
	return false
}
