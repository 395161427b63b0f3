package client_test

import (
	"go/build"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
)

// lightImports lists the packages of other modules that a user of this package may have to download.
// Unpacked, their modules must stay under 30 MB.
var lightImports = []string{"golang.org/x/sys/cpu"}

// For a program, "go mod tidy" downloads what its packages import, and also what their tests import.
func TestImports_tidyNeedsOnlyLightModules(t *testing.T) {
	linked := loadWithImports(t, "workmanager/web/client")

	var roots []string
	for path, pkg := range linked {
		roots = slices.Concat(roots, []string{path}, pkg.TestImports, pkg.XTestImports)
	}

	for path, pkg := range loadWithImports(t, roots...) {
		imports := pkg.Imports
		if linked[path] != nil {
			imports = slices.Concat(imports, pkg.TestImports, pkg.XTestImports)
		}

		for _, imported := range imports {
			host, _, _ := strings.Cut(imported, "/")
			if strings.Contains(host, ".") && !slices.Contains(lightImports, imported) {
				t.Errorf("got %s through %s, want only %v; tests that import the node belong in ./integration", imported, path, lightImports)
			}
		}
	}
}

// loadWithImports returns this module's packages among paths and their transitive imports.
// Like "go mod tidy", it reads the files of all platforms.
func loadWithImports(t *testing.T, paths ...string) map[string]*build.Package {
	t.Helper()
	allPlatforms := build.Default
	allPlatforms.UseAllFiles = true

	packages := map[string]*build.Package{}
	for i := 0; i < len(paths); i++ {
		dir, isOurs := strings.CutPrefix(paths[i], "workmanager/")
		if !isOurs || packages[paths[i]] != nil {
			continue
		}

		pkg, err := allPlatforms.ImportDir(filepath.Join("../..", dir), 0)
		jobstest.Check(t, err)
		packages[paths[i]] = pkg
		paths = append(paths, pkg.Imports...)
	}
	return packages
}
