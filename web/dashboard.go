package web

import (
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strconv"
	"strings"
	"sync"

	"workmanager/jobs"
)

// assets are the pages with their scripts and styles, written by hand without a build
// step, and in lib the libraries, made by web/lib-build.
//
//go:embed assets
var assets embed.FS

// mediaTypes are the types of assets by extension. The tables of operating systems
// differ, and a browser does not run a script with a wrong type.
var mediaTypes = map[string]string{
	".html": "text/html; charset=utf-8",
	".css":  "text/css; charset=utf-8",
	".js":   "text/javascript; charset=utf-8",
	".svg":  "image/svg+xml",
	".txt":  "text/plain; charset=utf-8",
	"":      "text/plain; charset=utf-8",
}

// pagePolicy is the Content-Security-Policy of the pages: nothing but our own
// files, no inline script or style, and no string ever becomes markup.
const pagePolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; worker-src 'self'; " +
	"base-uri 'none'; form-action 'self'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types workmanager"

// document is a file of the binary. It never changes while the process runs,
// so its entity tag is computed once and a client asks only whether it is new.
type document struct {
	body      []byte
	mediaType string
	etag      func() string
	length    string
	policy    string
}

func newDocument(mediaType string, body []byte) document {
	etag := sync.OnceValue(func() string {
		sum := sha256.Sum256(body)
		return `"` + hex.EncodeToString(sum[:16]) + `"`
	})
	return document{body: body, mediaType: mediaType, etag: etag, length: strconv.Itoa(len(body)), policy: pagePolicy}
}

// ServeHTTP answers 304 if the client has this document, else all of it.
func (d document) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("ETag", d.etag())
	h.Set("Cache-Control", "no-cache")
	h.Set("Content-Security-Policy", d.policy)
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	if holds(r.Header.Values("If-None-Match"), d.etag()) {
		w.WriteHeader(http.StatusNotModified)
		return
	}
	h.Set("Content-Type", d.mediaType)
	h.Set("Content-Length", d.length)
	w.WriteHeader(http.StatusOK)
	if r.Method != http.MethodHead {
		_, _ = w.Write(d.body) // a client that has gone is no error
	}
}

// holds reports whether an If-None-Match names etag. The comparison is the
// weak one, as RFC 9110 has it for this header: a proxy may have weakened ours.
func holds(ifNoneMatch []string, etag string) bool {
	for tag := range strings.SplitSeq(strings.Join(ifNoneMatch, ","), ",") {
		tag = strings.TrimPrefix(strings.TrimSpace(tag), "W/")
		if tag == etag || tag == "*" {
			return true
		}
	}
	return false
}

// pages returns the assets by their path below the folder.
var pages = sync.OnceValue(loadPages)

func loadPages() map[string]document {
	found := map[string]document{}
	err := fs.WalkDir(assets, "assets", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		mediaType := mediaTypes[path.Ext(name)]
		if mediaType == "" {
			return fmt.Errorf("%s has no known media type", name)
		}
		body, err := assets.ReadFile(name)
		if err != nil {
			return err
		}
		found[strings.TrimPrefix(name, "assets/")] = newDocument(mediaType, body)
		return nil
	})
	if err != nil {
		panic(fmt.Sprintf("web: the assets are not in the binary: %v", err))
	}
	return found
}

// page serves a page, or the asset named in the query. Behind a proxy, a page at /queue can load
// "?asset=style.css", whereas "assets/style.css" works only if the address ends in a slash.
func page(name string, w http.ResponseWriter, r *http.Request) error {
	if r.URL.RawQuery != "" {
		if file := r.URL.Query().Get("asset"); file != "" {
			return sendAsset(file, w, r)
		}
	}
	pages()[name].ServeHTTP(w, r)
	return nil
}

// asset serves one file of the pages. The pages themselves have routes of
// their own.
func asset(w http.ResponseWriter, r *http.Request) error {
	return sendAsset(strings.TrimPrefix(r.URL.Path, "/assets/"), w, r)
}

func sendAsset(name string, w http.ResponseWriter, r *http.Request) error {
	d, ok := pages()[name]
	if !ok || path.Ext(name) == ".html" {
		return jobs.Errorf(jobs.CodeNoRoute, "%s: no such file", jobs.Clip(name))
	}
	d.ServeHTTP(w, r)
	return nil
}
