package pages

import (
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"sync"
)

// Site serves embedded files. It is safe for concurrent use.
type Site struct {
	files  fs.FS
	assets func() map[string]document // by path below the folder assets
	manual func() (*manual, error)
}

// New returns a Site that serves files, which must be laid out like the directory web/. Files are read on first use,
// because most commands serve none.
func New(files fs.FS) *Site {
	return &Site{
		files:  files,
		assets: sync.OnceValue(func() map[string]document { return loadAssets(files) }),
		manual: sync.OnceValues(func() (*manual, error) { return renderManual(files) }),
	}
}

// File returns a handler that serves the named file as it is.
func (s *Site) File(name string) func(http.ResponseWriter, *http.Request) error {
	load := sync.OnceValues(func() (document, error) { return readDocument(s.files, name) })
	return func(w http.ResponseWriter, r *http.Request) error {
		d, err := load()
		if err != nil {
			return err
		}
		d.ServeHTTP(w, r)
		return nil
	}
}

func readDocument(files fs.FS, name string) (document, error) {
	mediaType := mediaTypes[path.Ext(name)]
	if mediaType == "" {
		return document{}, fmt.Errorf("%s has no known media type", name)
	}
	body, err := fs.ReadFile(files, name)
	if err != nil {
		return document{}, err
	}
	return newDocument(mediaType, body), nil
}
