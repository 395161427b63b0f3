package main

import (
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// A language describes the modules of one client and their syntax.
type language struct {
	dir     string
	output  string
	modules []string // in the order of execution; the last is the entry module

	comment      string         // begins a line comment
	separator    string         // the blank lines before each body
	header       *regexp.Regexp // its groups hold the description
	importStart  *regexp.Regexp // matches the first line of a statement among the imports
	lateImport   *regexp.Regexp // matches an import that a body must not contain
	definition   *regexp.Regexp // one of its groups is the name that a line defines
	parseImport  func(statement string) ([]imported, error)
	formatImport func(names []imported) string // names are sorted, and have the same source
	formatAll    func(values, types []string) string
}

// An imported is one name of an import statement.
type imported struct {
	from     string // a module of the client is "." and its name
	name     string // empty for the module itself or its default export
	local    string // the name that the statement binds
	comment  string
	typeOnly bool
	reexport bool
	line     int
}

func (i imported) isRelative() bool { return strings.HasPrefix(i.from, ".") }

// A module is a parsed source file.
type module struct {
	path        string
	header      string
	description string
	imports     []imported
	body        []string
	bodyLine    int // the line number of body[0]
}

func (m *module) position(line int) string { return fmt.Sprintf("%s:%d", m.path, line) }

// join returns the generated file. fsys is the root of the repository.
func (l language) join(fsys fs.FS) (string, error) {
	modules, err := l.load(fsys)
	if err != nil {
		return "", err
	}
	if err := l.check(modules); err != nil {
		return "", err
	}

	entry := modules[len(modules)-1]
	var out strings.Builder
	fmt.Fprintf(&out, "%s Code generated from %s by \"go generate ./web\". DO NOT EDIT.\n\n", l.comment, l.dir)
	fmt.Fprintf(&out, "%s\n%s\n", entry.header, l.mergeImports(modules))

	for _, m := range modules {
		banner := "---- " + m.path
		body := strings.Join(m.body, "\n")
		if m != entry {
			banner += "\n" + m.description
			body = l.unexport(m, entry)
		}

		out.WriteString(l.separator)
		for line := range strings.SplitSeq(banner, "\n") {
			fmt.Fprintln(&out, strings.TrimSpace(l.comment+" "+line))
		}
		fmt.Fprintf(&out, "\n%s\n", strings.TrimSpace(body))
	}

	return out.String(), nil
}

func (l language) load(fsys fs.FS) ([]*module, error) {
	ext := path.Ext(l.output)
	files, err := fs.Glob(fsys, l.dir+"/*"+ext)
	if err != nil {
		return nil, err
	}
	for _, file := range files {
		if !slices.Contains(l.modules, strings.TrimSuffix(path.Base(file), ext)) {
			return nil, fmt.Errorf("%s: not among the modules listed in scripts/joinclients", file)
		}
	}

	var modules []*module
	for _, name := range l.modules {
		file := path.Join(l.dir, name+ext)
		text, err := fs.ReadFile(fsys, file)
		if err != nil {
			return nil, err
		}
		m, err := l.parse(file, string(text))
		if err != nil {
			return nil, err
		}
		modules = append(modules, m)
	}

	return modules, nil
}

func (l language) parse(file, text string) (*module, error) {
	header := l.header.FindStringSubmatch(text)
	if header == nil {
		return nil, fmt.Errorf("%s:1: missing docstring or comment that describes the module", file)
	}

	m := &module{path: file, header: header[0]}
	m.description = strings.TrimSpace(commentMarks.ReplaceAllString(strings.Join(header[1:], ""), ""))

	lines := strings.Split(text, "\n")
	n := strings.Count(m.header, "\n")
	inTypeBlock := false
	for ; n < len(lines); n++ {
		line := lines[n]
		if line == "" {
			continue
		}
		if line == typeChecking {
			inTypeBlock = true
			continue
		}
		if !strings.HasPrefix(line, " ") {
			inTypeBlock = false
		}
		if !inTypeBlock && !l.importStart.MatchString(line) {
			break
		}

		first := n + 1
		for isUnclosed(line) && n+1 < len(lines) {
			n++
			line += "\n" + lines[n]
		}
		names, err := l.parseImport(strings.TrimSpace(line))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", m.position(first), err)
		}

		for _, name := range names {
			name.line = first
			name.typeOnly = name.typeOnly || inTypeBlock
			m.imports = append(m.imports, name)
		}
	}

	m.body, m.bodyLine = lines[n:], n+1
	return m, nil
}

var commentMarks = regexp.MustCompile(`(?m)^(// ?| \* ?)`)

func isUnclosed(statement string) bool {
	opened := strings.Count(statement, "(") + strings.Count(statement, "{")
	closed := strings.Count(statement, ")") + strings.Count(statement, "}")
	return opened > closed
}

var importedName = regexp.MustCompile(`^(\w+)(?: as (\w+))?$`)

// parseNames returns a copy of base for each name in a list such as "a, b as c".
func parseNames(base imported, list string) ([]imported, error) {
	var names []imported
	for item := range strings.SplitSeq(list, ",") {
		item = strings.TrimSpace(item)
		if item == "" {
			continue
		}
		match := importedName.FindStringSubmatch(item)
		if match == nil {
			return nil, fmt.Errorf("cannot import %q; list plain names", item)
		}
		base.name, base.local = match[1], cmp.Or(match[2], match[1])
		names = append(names, base)
	}
	return names, nil
}

// formatNames is the inverse of parseNames.
func formatNames(names []imported) string {
	var list []string
	for _, i := range names {
		if i.local == i.name {
			list = append(list, i.name)
		} else {
			list = append(list, i.name+" as "+i.local)
		}
	}
	return strings.Join(list, ", ")
}

// mergeImports returns the external imports of all modules, without duplicates.
func (l language) mergeImports(modules []*module) string {
	values, types := map[string][]imported{}, map[string][]imported{}
	for _, m := range modules {
		for _, i := range m.imports {
			if i.isRelative() {
				continue
			}

			statements := values
			if i.typeOnly {
				statements = types
			}
			key := "names " + i.from
			if i.name == "" {
				key = "module " + i.from + " " + i.local
			}
			statements[key] = append(statements[key], i)
		}
	}

	return l.formatAll(l.formatStatements(values), l.formatStatements(types))
}

func (l language) formatStatements(statements map[string][]imported) []string {
	var lines []string
	for _, key := range slices.Sorted(maps.Keys(statements)) {
		names := statements[key]
		comment := ""
		for _, i := range names {
			comment = cmp.Or(comment, i.comment)
		}
		slices.SortFunc(names, func(a, b imported) int { return cmp.Compare(a.local, b.local) })
		names = slices.CompactFunc(names, func(a, b imported) bool { return a.local == b.local })
		lines = append(lines, l.formatImport(names)+comment)
	}
	return lines
}

// definedName returns the top-level name that line defines, or "".
func (l language) definedName(line string) string {
	match := l.definition.FindStringSubmatch(line)
	if match == nil {
		return ""
	}
	return cmp.Or(match[1:]...)
}

// unexport returns the body of m. It removes JavaScript's "export" from names that entry does not re-export.
func (l language) unexport(m, entry *module) string {
	var lines []string
	for _, line := range m.body {
		if line == "export {};" {
			continue
		}
		name := l.definedName(line)
		if !slices.ContainsFunc(entry.imports, func(i imported) bool { return i.reexport && i.name == name }) {
			line = strings.TrimPrefix(line, "export ")
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n")
}
