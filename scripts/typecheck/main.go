// Typecheck checks the types of a module's packages and tests for another platform, which finds a system call or field
// that the platform lacks. Unlike go vet, it does not compile the imports, which is slow for the EC2 SDK.
// Outside the main module it checks only declarations.
//
// Usage, in the module's directory:
//
//	typecheck GOOS GOARCH
package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: typecheck GOOS GOARCH")
		os.Exit(2)
	}
	if err := run(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, "typecheck:", err)
		os.Exit(1)
	}
}

func run(goos, goarch string) error {
	list := exec.Command("go", "list", "-deps", "-test", "-json=ImportPath,Dir,GoFiles,ImportMap,Module", "./...")
	list.Env = append(os.Environ(), "GOOS="+goos, "GOARCH="+goarch, "CGO_ENABLED=0")
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return fmt.Errorf("go list: %w", err)
	}
	fset := token.NewFileSet()
	checked := map[string]*types.Package{}
	for in := json.NewDecoder(bytes.NewReader(out)); in.More(); { // each package follows its imports
		p := listedPackage{checked: checked}
		if err := in.Decode(&p); err != nil {
			return fmt.Errorf("go list: %w", err)
		}
		if strings.HasSuffix(p.ImportPath, ".test") { // a test's generated main package
			continue
		}
		checked[p.ImportPath], err = p.check(fset, goarch)
		if err != nil {
			return err
		}
	}
	return nil
}

// listedPackage is a package as go list describes it.
type listedPackage struct {
	ImportPath string
	Dir        string
	GoFiles    []string
	ImportMap  map[string]string
	Module     struct{ Main bool }

	checked map[string]*types.Package // by import path
}

// Import implements types.Importer.
func (p listedPackage) Import(path string) (*types.Package, error) {
	return p.checked[cmp.Or(p.ImportMap[path], path)], nil
}

func (p listedPackage) check(fset *token.FileSet, goarch string) (*types.Package, error) {
	if p.ImportPath == "unsafe" {
		return types.Unsafe, nil
	}
	var files []*ast.File
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	var errs []error
	config := types.Config{
		Importer:         p,
		Sizes:            types.SizesFor("gc", goarch),
		IgnoreFuncBodies: !p.Module.Main,
		Error:            func(err error) { errs = append(errs, err) },
	}
	pkg, _ := config.Check(p.ImportPath, fset, files, nil) // errs has every error
	return pkg, errors.Join(errs...)
}
