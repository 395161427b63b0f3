package store

import (
	"database/sql"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/store/internal/sqlrows"
)

func TestSchemaFile_equalsAMigratedDatabase(t *testing.T) {
	s := jobstest.Must(Open(t.Context(), t.TempDir(), Options{Node: "a", DSN: "&_pragma=synchronous(OFF)"}))
	defer s.Close()
	for _, onDemand := range []string{indexSmallBlobsSQL, indexTalliesSQL} {
		if _, err := s.w.db.conn.ExecContext(t.Context(), onDemand); err != nil {
			t.Fatal(err)
		}
	}

	documented := jobstest.Must(sql.Open("sqlite", ":memory:"))
	defer documented.Close()
	documented.SetMaxOpenConns(1) // each connection would have its own database
	if _, err := documented.Exec(readSchemaFile(t)); err != nil {
		t.Fatalf("execute schema.sql: %v", err)
	}

	got, want := schemaObjects(t, documented.QueryContext), schemaObjects(t, s.w.db.conn.QueryContext)
	for _, name := range slices.Sorted(maps.Keys(got)) {
		if want[name] == nil {
			t.Errorf("schema.sql has %s, but a migrated database does not", name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(want)) {
		if got[name] == nil {
			t.Errorf("schema.sql lacks %s", name)
		} else if diff := firstDifference(got[name], want[name]); diff != "" {
			t.Errorf("schema.sql differs from a migrated database in %s: %s", name, diff)
		}
	}
}

func TestSchemaFile_describesEachTableAndIndex(t *testing.T) {
	statements := regexp.MustCompile(`(?m)((?:^--.*\n)*)^CREATE (?:UNIQUE )?(TABLE|INDEX) (\w+)`)
	replication := regexp.MustCompile(`\b(Replicated|Derived|Local)\b`)
	for _, m := range statements.FindAllStringSubmatch(readSchemaFile(t), -1) {
		comment, kind, name := m[1], m[2], m[3]
		if kind == "TABLE" && !replication.MatchString(comment) {
			t.Errorf("table %s: got the comment %q, want Replicated, Derived or Local in it", name, comment)
		}
		if kind == "INDEX" && !citedName.MatchString(comment) {
			t.Errorf("index %s: got the comment %q, want a query's Go name in backquotes", name, comment)
		}

		isOnDemand := strings.Contains(indexSmallBlobsSQL+indexTalliesSQL, "EXISTS "+name+" ")
		if isMarked := strings.Contains(comment, "ON DEMAND"); isMarked != isOnDemand {
			t.Errorf("%s: marked ON DEMAND: got %t, want %t", name, isMarked, isOnDemand)
		}
	}
}

func TestSchemaFile_citedGoNamesExist(t *testing.T) {
	declared := map[string]bool{}
	for prefix, dir := range map[string]string{"": "jobs/store", "jobs.": "jobs", "hashlease.": "jobs/hash/hashlease", "quarantine.": "jobs/quarantine"} {
		for _, path := range jobstest.Must(filepath.Glob(jobstest.Path(dir, "*.go"))) {
			if strings.HasSuffix(path, "_test.go") {
				continue
			}
			file := jobstest.Must(parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution))
			for _, name := range declaredNames(file) {
				declared[prefix+name] = true
			}
		}
	}

	for _, m := range citedName.FindAllStringSubmatch(readSchemaFile(t), -1) {
		if !declared[m[1]] {
			t.Errorf("schema.sql cites %s, which is not declared", m[0])
		}
	}
}

var (
	// citedName matches a Go name in a comment of schema.sql.
	citedName = regexp.MustCompile("`([^`]+)`")
	// sqlToken matches a comment, a quoted string or name, a word, an operator, or any other character but a space.
	sqlToken = regexp.MustCompile(`--.*|/\*(?s:.*?)\*/|'(?:[^']|'')*'|"[^"]*"|\w+|[-<>=!|]=|<>|<<|->>?|\|\||\S`)
)

func readSchemaFile(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("schema.sql")
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// schemaObjects returns the clauses of each object in a database, by a name such as "table jobs". It reads the
// statements that SQLite has stored, because no pragma reports a CHECK or an index's expressions.
func schemaObjects(t *testing.T, query sqlrows.QueryFunc) map[string][]string {
	t.Helper()
	objects := map[string][]string{}
	err := sqlrows.Each(t.Context(), query, "SELECT type || ' ' || name, sql FROM sqlite_schema WHERE sql IS NOT NULL", func(r scanner) error {
		var name, statement string
		err := r.Scan(&name, &statement)
		objects[name] = splitClauses(statement)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return objects
}

// splitClauses splits a CREATE statement into its head, each column or constraint, and what follows them, such as
// STRICT or WHERE. It drops the comments, and puts one space between tokens.
func splitClauses(statement string) (clauses []string) {
	var tokens []string // of the current clause
	depth := 0
	for _, tok := range sqlToken.FindAllString(statement, -1) {
		isSeparator := false
		switch {
		case strings.HasPrefix(tok, "--"), strings.HasPrefix(tok, "/*"):
			continue
		case tok == "(":
			isSeparator = depth == 0
			depth++
		case tok == ")":
			depth--
			isSeparator = depth == 0
		case tok == ",":
			isSeparator = depth == 1
		}

		if isSeparator {
			clauses, tokens = append(clauses, strings.Join(tokens, " ")), nil
		} else {
			tokens = append(tokens, tok)
		}
	}
	return append(clauses, strings.Join(tokens, " "))
}

// firstDifference describes the first clause that differs, or returns "".
func firstDifference(got, want []string) string {
	got, want = slices.Concat(got, []string{"(end)"}), slices.Concat(want, []string{"(end)"})
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			return fmt.Sprintf("got %q, want %q", got[i], want[i])
		}
	}
	return ""
}

// declaredNames returns the top-level names of a file. A method is named TYPE.METHOD.
func declaredNames(file *ast.File) (names []string) {
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.FuncDecl:
			names = append(names, receiverPrefix(node)+node.Name.Name)
			return false
		case *ast.TypeSpec:
			names = append(names, node.Name.Name)
			return false
		case *ast.ValueSpec:
			for _, name := range node.Names {
				names = append(names, name.Name)
			}
			return false
		}
		return true
	})
	return names
}

// receiverPrefix returns "TYPE." for a method, and "" for a function.
func receiverPrefix(f *ast.FuncDecl) string {
	if f.Recv == nil {
		return ""
	}
	return strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*") + "."
}
