// Command longtests lists the tests that behave differently in the long (slow, thorough) test tier: the
// tests that use package tier, directly or through other declarations in the test files of their
// package. scripts/check, the gate before a merge, runs only these tests a second time.
//
//	go run ./scripts/longtests DIR...
//
// Each line of output is a directory and a test name, separated by a space. A test that differs only at soak
// size is listed only with WORKMANAGER_E2E_LONG=soak.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

const (
	tierPath = "workmanager/jobs/jobstest/tier"
	soakKey  = tierPath + ".Soak" // stands for all of soakOnly in a graph
)

// soakOnly are the functions of package tier that behave alike in the quick and the long tier.
var soakOnly = []string{"IsSoak", "Repeats", "Soak"}

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "usage: longtests DIR...")
		os.Exit(2)
	}
	for _, dir := range os.Args[1:] {
		tests, err := longTests(dir, os.Getenv("WORKMANAGER_E2E_LONG") == "soak")
		if err != nil {
			fmt.Fprintln(os.Stderr, "longtests:", err)
			os.Exit(1)
		}
		for _, test := range tests {
			fmt.Println(dir, test)
		}
	}
}

// longTests returns the sorted names of the tests in dir that use package tier. Declarations are
// matched by name, without types, so the result may include extra tests but never omits a test.
func longTests(dir string, isSoak bool) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}

	g := graph{users: map[string][]string{}, tests: map[string]bool{}}
	for _, entry := range entries {
		if !strings.HasSuffix(entry.Name(), ".go") {
			continue
		}
		if err := g.addFile(filepath.Join(dir, entry.Name())); err != nil {
			return nil, err
		}
	}

	reached := map[string]bool{}
	g.visit(tierPath, reached)
	if isSoak {
		g.visit(soakKey, reached)
	}
	if !reached["TestMain"] && !reached["init"] { // these two affect every test
		maps.DeleteFunc(g.tests, func(name string, _ bool) bool { return !reached[name] })
	}

	return slices.Sorted(maps.Keys(g.tests)), nil
}

// graph records which top-level declarations mention which names.
type graph struct {
	users map[string][]string // the declarations that mention each name; package tier has the key tierPath
	tests map[string]bool
}

func (g graph) addFile(path string) error {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	if err != nil {
		return err
	}

	isTest := strings.HasSuffix(path, "_test.go")
	importsTier := false
	for _, spec := range file.Imports {
		if spec.Path.Value != strconv.Quote(tierPath) {
			continue
		}
		if !isTest || spec.Name != nil {
			return fmt.Errorf("%s: import package tier only in test files and without renaming it, or the gate misses long tests", path)
		}
		importsTier = true
	}
	if !isTest {
		return nil
	}

	add := func(user string, decl ast.Node) {
		ast.Inspect(decl, func(n ast.Node) bool {
			if importsTier && isSoakOnly(n) {
				g.users[soakKey] = append(g.users[soakKey], user)
				return false
			}
			if id, ok := n.(*ast.Ident); ok {
				name := id.Name
				if importsTier && name == "tier" {
					name = tierPath
				}
				g.users[name] = append(g.users[name], user)
			}
			return true
		})
	}

	for _, decl := range file.Decls {
		switch decl := decl.(type) {
		case *ast.FuncDecl:
			name := decl.Name.Name
			add(name, decl)
			if decl.Recv != nil {
				// Another package may call an exported method without the tests naming it, so the receiver's type
				// counts as a user of the method.
				ast.Inspect(decl.Recv.List[0].Type, func(n ast.Node) bool {
					if id, ok := n.(*ast.Ident); ok && ast.IsExported(name) {
						g.users[name] = append(g.users[name], id.Name)
					}
					return true
				})
			} else if name != "TestMain" && (strings.HasPrefix(name, "Test") || strings.HasPrefix(name, "Fuzz")) {
				g.tests[name] = true
			}
		case *ast.GenDecl:
			for _, spec := range decl.Specs {
				switch spec := spec.(type) {
				case *ast.ValueSpec:
					for _, id := range spec.Names {
						add(id.Name, spec)
					}
				case *ast.TypeSpec:
					add(spec.Name.Name, spec)
				}
			}
		}
	}

	return nil
}

// isSoakOnly reports whether n is tier.F for a function F of soakOnly.
func isSoakOnly(n ast.Node) bool {
	selector, ok := n.(*ast.SelectorExpr)
	return ok && types.ExprString(selector.X) == "tier" && slices.Contains(soakOnly, selector.Sel.Name)
}

// visit marks every declaration that uses name, directly or indirectly.
func (g graph) visit(name string, reached map[string]bool) {
	for _, user := range g.users[name] {
		if !reached[user] {
			reached[user] = true
			g.visit(user, reached)
		}
	}
}
