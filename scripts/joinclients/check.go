package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// A scope maps each top-level name of the generated file to its first binding.
type scope map[string]binding

type binding struct {
	origin   string // the defining module, or the source and name of an import
	position string
}

func (s scope) bind(name, origin, position string) error {
	first, ok := s[name]
	if !ok {
		s[name] = binding{origin, position}
		return nil
	}
	if first.origin != origin {
		return fmt.Errorf("%s: %s is already defined at %s", position, name, first.position)
	}
	return nil
}

// check reports the first thing that would not work once the modules share one scope.
func (l language) check(modules []*module) error {
	names := scope{}
	for n, m := range modules {
		if err := l.checkImports(m, l.modules[:n], names); err != nil {
			return err
		}
		if err := l.checkBody(m, names); err != nil {
			return err
		}
	}
	return nil
}

func (l language) checkImports(m *module, earlier []string, names scope) error {
	for _, i := range m.imports {
		position := m.position(i.line)
		if !i.isRelative() {
			origin := i.from + " " + i.name
			if i.name == "" && strings.HasPrefix(i.from, i.local+".") {
				origin = i.local + " " // Python's "import a.b" binds a, as "import a" does
			}
			if err := names.bind(i.local, origin, position); err != nil {
				return err
			}
			continue
		}
		source := i.from[1:]
		switch {
		case i.name == "" || !slices.Contains(l.modules, source):
			return fmt.Errorf("%s: a relative import must list names of another module", position)
		case i.local != i.name:
			return fmt.Errorf("%s: cannot import %s under the alias %s", position, i.name, i.local)
		case !i.typeOnly && !slices.Contains(earlier, source):
			return fmt.Errorf("%s: %s is a later module in scripts/joinclients, so only its types can be imported", position, source)
		}
	}
	return nil
}

var globalStatement = regexp.MustCompile(`^\s+global (\w+(?:, \w+)*)`)

func (l language) checkBody(m *module, names scope) error {
	for n, line := range m.body {
		position := m.position(m.bodyLine + n)
		if l.lateImport.MatchString(line) {
			return fmt.Errorf("%s: move this import to the top of the module", position)
		}
		if name := l.definedName(line); name != "" {
			if err := names.bind(name, m.path, position); err != nil {
				return err
			}
		}
		match := globalStatement.FindStringSubmatch(line)
		if match == nil {
			continue
		}
		for name := range strings.SplitSeq(match[1], ", ") {
			if slices.ContainsFunc(m.imports, func(i imported) bool { return i.local == name }) {
				return fmt.Errorf("%s: cannot rebind the imported name %s", position, name)
			}
		}
	}
	return nil
}
