// Package migrations holds the store's SQL schema.
package migrations

import (
	"embed"
	"io/fs"
	"sync"
)

//go:embed *.sql
var files embed.FS

// Steps lists the schema migrations in order; step i leads to version i+1. A released migration is
// never edited, and none changes lseq, which would replicate the whole table again.
var Steps = sync.OnceValue(func() []string {
	names, err := fs.Glob(files, "*.sql") // sorted by name
	if err != nil {
		panic("migrations: " + err.Error()) // the pattern is constant
	}
	var steps []string
	for _, name := range names {
		b, err := files.ReadFile(name)
		if err != nil {
			panic("migrations: " + err.Error()) // the file is embedded
		}
		steps = append(steps, string(b))
	}
	return steps
})
