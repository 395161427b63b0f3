package run

import (
	"fmt"
	"path"
	"path/filepath"

	"workmanager/node/run/fileglob"
	"workmanager/node/run/input"
)

// returnPatterns expands Config.Return for a record. Wildcards in the record's values are literal.
func (f *commandFrontend) returnPatterns(r input.Record) (patterns []fileglob.Pattern, _ error) {
	if len(f.returns) == 0 {
		return nil, nil
	}
	name := r.Name()
	r = escapeGlobs(r)
	for i, pattern := range f.returns {
		if err := pattern.Check(r); err != nil {
			return nil, fmt.Errorf("--return %s: %w", f.cfg.Return[i], err)
		}
		glob := f.dir.Relative(pattern.Expand(r))
		if _, err := path.Match(glob, ""); err != nil {
			return nil, fmt.Errorf("--return %s: %w; write a literal [ as \\[", f.cfg.Return[i], err)
		}
		if !filepath.IsLocal(glob) || glob == "." {
			return nil, fmt.Errorf("--return %s gives %q for %q, which is not below the current directory; {/} and {/.} leave out the input's directory", f.cfg.Return[i], glob, name)
		}
		patterns = append(patterns, fileglob.Pattern{Glob: glob, FollowsLinks: true})
	}
	return patterns, nil
}
