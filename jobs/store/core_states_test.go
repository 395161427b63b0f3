package store

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs"
)

func namedState[T ~int | ~uint8](value T, name string) string {
	return fmt.Sprintf("%d /* %s */", int(value), name)
}

// numberings has the spelling in SQL of each state, by column or by key of the table meta.
var numberings = map[string][]string{
	"rank": {
		namedState(jobs.Open, "open"), namedState(jobs.Failed, "failed"), namedState(jobs.Cancelled, "cancelled"),
		namedState(jobs.Completed, "completed"), rankRegrouping,
	},
	"phase": {
		namedState(jobs.Ready, "ready"), namedState(jobs.Leased, "leased"), namedState(jobs.Paused, "paused"),
		namedState(jobs.Over, "over"), namedState(jobs.Scheduled, "scheduled"), namedState(jobs.Held, "held"),
	},
	"state": {
		namedState(memberActive, "active"), namedState(memberParallel, "parallel"),
		namedState(memberWaiting, "waiting"), namedState(memberScheduled, "scheduled"),
	},
	"role":        {namedState(asInput, "input"), namedState(asOutput, "output"), namedState(asRetryInput, "retry input")},
	"mark":        {namedState(markNone, "none"), namedState(markMissing, "missing"), namedState(markExpired, "expired")},
	"sweep_stage": {namedState(SweepNone, "none")},
}

func TestStates_constantsAgreeWithGo(t *testing.T) {
	for column, got := range map[string][]string{
		"rank":  {rankOpen, rankFailed, rankCancelled, rankCompleted, rankRegrouping},
		"phase": {phaseReady, phaseLeased, phasePaused, phaseOver, phaseScheduled, phaseHeld},
	} {
		if want := numberings[column]; !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", column, got, want)
		}
	}
}

const statePattern = `-?\d+(?: /\* [^*]* \*/)?`

var (
	stateNumber    = regexp.MustCompile(statePattern)
	commentedState = regexp.MustCompile(`-?\d+ /\* [^*]* \*/`)
	// stateComparison matches a column, an operator and its numbers. The comma is that of coalesce.
	stateComparison = regexp.MustCompile(`\b(rank|phase|state|role|mark) *([=<>!]+|,|(?:NOT )?(?:IN|BETWEEN)|IS(?: NOT)?) *\(?` +
		`(` + statePattern + `(?:(?:, *| AND )` + statePattern + `)*)`)
)

// misnamedStates describes each state in a query that has no name, or the wrong one.
func misnamedStates(query string) (problems []string) {
	for _, match := range stateComparison.FindAllStringSubmatch(query, -1) {
		column, operator, states := match[1], match[2], match[3]

		want := slices.Clone(numberings[column])
		if slices.Contains([]string{"<", ">", "<>", "!=", "IS NOT"}, operator) {
			for i := range want {
				want[i] = strings.Replace(want[i], "/* ", "/* not ", 1)
			}
		}

		for _, state := range stateNumber.FindAllString(states, -1) {
			if !slices.Contains(want, state) {
				problems = append(problems, fmt.Sprintf("got %q, want one of %q", match[0], want))
			}
		}
	}

	// A number that is apart from its column, as in an INSERT, may belong to any numbering.
	var all []string
	for _, states := range numberings {
		all = append(all, states...)
	}
	for _, state := range commentedState.FindAllString(stateComparison.ReplaceAllString(query, ""), -1) {
		if !slices.Contains(all, state) {
			problems = append(problems, fmt.Sprintf("got %q, want a state in numberings", state))
		}
	}
	return problems
}

func TestMisnamedStates(t *testing.T) {
	for query, want := range map[string]int{
		"t.phase = 1 /* leased */ AND rank = ?1":      0,
		"rank > 0 /* not open */":                     0,
		"state = 3 /* scheduled */":                   0,
		"SELECT 1 /* failed */":                       0,
		"role=1":                                      1,
		"coalesce(t.phase, 0)":                        1,
		"rank IN (1 /* failed */, 2)":                 1,
		"mark BETWEEN 1 AND 2":                        2,
		"phase = 2 /* leased */":                      1,
		"phase = 3 /* scheduled */":                   1,
		"rank > 0 /* open */":                         1,
		"rank = 0 /* not open */":                     1,
		"INSERT INTO tallies SELECT 2 /* failed */, ": 1,
	} {
		if got := misnamedStates(query); len(got) != want {
			t.Errorf("%s: got %q, want %d problems", query, got, want)
		}
	}
}

// TestStates_areNamedInSQL checks every constant string of this package and its subpackages.
func TestStates_areNamedInSQL(t *testing.T) {
	fset := token.NewFileSet()
	packages := map[string][]*ast.File{}
	err := filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
		packages[filepath.Dir(path)] = append(packages[filepath.Dir(path)], file)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	for dir, files := range packages {
		// Without its imports a package has type errors, but its own constants are evaluated.
		info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}}
		config := types.Config{Error: func(error) {}}
		_, _ = config.Check(dir, fset, files, info)

		for _, file := range files {
			ast.Inspect(file, func(node ast.Node) bool {
				expr, _ := node.(ast.Expr)
				value := info.Types[expr].Value
				if literal, ok := node.(*ast.BasicLit); ok { // the type checker may have skipped it
					value = constant.MakeFromLiteral(literal.Value, literal.Kind, 0)
				}
				if value == nil || value.Kind() != constant.String {
					return true
				}

				for _, problem := range misnamedStates(constant.StringVal(value)) {
					t.Errorf("%s: %s", fset.Position(node.Pos()), problem)
				}
				return false
			})
		}
	}
}
