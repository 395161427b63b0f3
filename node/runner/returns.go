package runner

import (
	"cmp"
	"fmt"
	"path"
	"path/filepath"

	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/input"
	"workmanager/node/runner/output"
	"workmanager/node/runner/template"
)

// returnPatterns expands Config.Return for a record. Wildcards in the record's values are literal.
func (f *commandFrontend) returnPatterns(r input.Record) (patterns []fileglob.Pattern, _ error) {
	if len(f.returns) == 0 {
		return nil, nil
	}
	escaped := escapeGlobs(r)
	for i, pattern := range f.returns {
		if err := pattern.Check(escaped); err != nil {
			return nil, fmt.Errorf("--return %s: %w", f.cfg.Return[i], err)
		}
		glob := f.dir.Relative(pattern.Expand(escaped))
		if _, err := path.Match(glob, ""); err != nil {
			return nil, fmt.Errorf("--return %s: %w; write a literal [ as \\[", f.cfg.Return[i], err)
		}
		p := fileglob.Pattern{Glob: glob, FollowsLinks: true}
		if reason := f.explainRefusal(pattern, r, p); reason != "" {
			return nil, fmt.Errorf("--return %s gives %q for %q, which %s", f.cfg.Return[i], glob, r.Name(), reason)
		}
		patterns = append(patterns, p)
	}
	return patterns, nil
}

// explainRefusal returns why a job may not have its results at p, or "". p is what pattern gives for r.
func (f *commandFrontend) explainRefusal(pattern template.Pattern, r input.Record, p fileglob.Pattern) string {
	const hint = "; {/} and {/.} leave out the input's directory"
	if filepath.IsLocal(p.Glob) && p.Glob != "." {
		return ""
	}
	if f.cfg.Hosts != nil {
		return "is not below the current directory, as it must be with hosts" + hint
	}
	resolved := f.dir.resolvePattern(p)
	if resolved == "." || resolved == "/" || fileglob.Match(resolved, f.dir.Path) {
		return "contains the current directory; name the results, or a directory that has only results"
	}
	isUntrusted := !r.IsFile && pattern.HasPlaceholder() // as for --out
	if dir, _ := filepath.Split(pattern.Prefix()); isUntrusted && !f.dir.isBelow(dir, p) {
		return "is not below " + cmp.Or(dir, "the current directory") + hint
	}
	// The inputs among a pattern's matches are recognized by their spelling, so --update would take this one for a result.
	name := f.dir.resultName(r.Name())
	isSelected := fileglob.Match(resolved, name) && resolved != fileglob.Escape(name)
	if isSelected && !p.Matches(f.dir.Relative(r.Name())) {
		return "also matches that input by another path; write their directory in the same way"
	}
	return ""
}

// isBelow reports whether a pattern stays below a directory, which may have wildcards too. A link may lead from there into
// the current directory, but nowhere else.
func (d Dir) isBelow(dir string, p fileglob.Pattern) bool {
	root := fileglob.Pattern{Glob: d.Relative(dir)}
	if p.Glob == root.Glob || !output.IsInside(root.Glob, p.Glob) {
		return false
	}
	resolved := d.resolvePattern(p)
	return filepath.IsLocal(resolved) || output.IsInside(d.resolvePattern(root), resolved)
}
