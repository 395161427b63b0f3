package node_test

import (
	"go/ast"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"testing"

	"workmanager/jobs/jobstest"
)

var (
	// repoPath matches a path of the repository, such as node/cli, ./jobs/store/... or workmanager/sync/wire.
	repoPath = regexp.MustCompile(`(?m)(?:^/?|[^\w/.]|\./|workmanager/)((?:ec2|jobs|node|scripts|sync|web)/[\w*/.-]*[\w*])`)
	// linkerVariable matches the flag with which the linker sets a variable. The linker ignores an unknown one.
	linkerVariable = regexp.MustCompile(`-X workmanager/([\w/]+)\.(\w+)=`)
)

// notPaths look like paths of the repository.
var notPaths = []string{"jobs/s", "sync/atomic"}

// pathUsers are the files in which a path that matches nothing would disable a check, or mislead a reader.
var pathUsers = []string{
	".ci/*", ".gitattributes", ".github/*.md", ".github/workflows/*",
	"node/arch_test.go", "node/tests/e2e/harness/main.go",
	"scripts/check", "scripts/lint.sh", "scripts/mutants/main.go", "scripts/package", "scripts/repeat", "scripts/setup/binaries.sh",
	"web/client/node_test.go", "web/docs/design.md", "web/docs/parallel.md", "web/docs/performance.md",
}

func TestPaths_checksAndCommentsNameOnlyWhatExists(t *testing.T) {
	t.Parallel()
	repo := os.DirFS("..")

	texts := map[string]string{}
	variables := map[string]bool{} // as DIR.NAME
	walk(t, func(name string, f *ast.File) {
		for _, group := range f.Comments {
			texts[name] += group.Text()
		}
		for _, variable := range declaredVariables(f) {
			variables[path.Dir(name)+"."+variable] = true
		}
	})

	for _, pattern := range pathUsers {
		names := jobstest.Must(fs.Glob(repo, pattern))
		if len(names) == 0 {
			t.Errorf("pathUsers has %s, which does not exist", pattern)
		}
		for _, name := range names {
			texts[name] = string(jobstest.Must(fs.ReadFile(repo, name)))
		}
	}

	for name, text := range texts {
		for _, m := range linkerVariable.FindAllStringSubmatch(text, -1) {
			if !variables[m[1]+"."+m[2]] {
				t.Errorf("%s sets the variable %s of %s, which does not exist", name, m[2], m[1])
			}
		}

		for _, m := range repoPath.FindAllStringSubmatch(linkerVariable.ReplaceAllString(text, ""), -1) {
			if len(jobstest.Must(fs.Glob(repo, m[1]))) == 0 && !slices.Contains(notPaths, m[1]) {
				t.Errorf("%s names %s, which does not exist", name, m[1])
			}
		}
	}
}

func declaredVariables(f *ast.File) (names []string) {
	for _, decl := range f.Decls {
		if decl, ok := decl.(*ast.GenDecl); ok && decl.Tok == token.VAR {
			for _, spec := range decl.Specs {
				for _, name := range spec.(*ast.ValueSpec).Names {
					names = append(names, name.Name)
				}
			}
		}
	}
	return names
}
