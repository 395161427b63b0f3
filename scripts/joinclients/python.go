package main

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

var python = language{
	dir:    clientsDir + "/source/python",
	output: "workmanager.py",
	modules: []string{
		"models", "errors", "encoding", "rows", "values", "options", "outcomes", "hangs", "transport", "follow_ups", "timer", "signals",
		"awaiting", "batching", "bulk", "waiting", "watching", "nodes", "chain", "turns", "waits", "step_failures", "steps",
		"attempt", "execution", "worker_config", "runners", "deadlocks", "leasing", "renewals", "failures", "texts", "worker",
		"loop_worker", "handler_process", "client", "fake_jobs", "fake_filters", "fake_nodes", "fake", "__init__",
	},
	comment:      "#",
	separator:    "\n\n",
	header:       regexp.MustCompile(`\A"""((?s).*?)"""\n`),
	importStart:  regexp.MustCompile(`^(import|from) `),
	lateImport:   regexp.MustCompile(`^(import|from) |^\s+from \.`),
	definition:   regexp.MustCompile(`^(?:async def|def|class) (\w+)|^(\w+)(?:: | = )`),
	parseImport:  parsePythonImport,
	formatImport: formatPythonImport,
	formatAll:    formatPythonImports,
}

const (
	typeChecking = "if TYPE_CHECKING:"
	futureImport = "from __future__ "
)

var (
	pythonComment      = regexp.MustCompile(` +#.*`)
	pythonModuleImport = regexp.MustCompile(`^import ((\w+)[\w.]*)(?: as (\w+))?$`)
	pythonNamesImport  = regexp.MustCompile(`^from ([\w.]+) import \(?([^()]+)\)?$`)
)

func parsePythonImport(statement string) ([]imported, error) {
	comment := pythonComment.FindString(statement)
	statement = pythonComment.ReplaceAllString(statement, "")
	if match := pythonModuleImport.FindStringSubmatch(statement); match != nil {
		return []imported{{from: match[1], local: cmp.Or(match[3], match[2]), comment: comment}}, nil
	}
	if match := pythonNamesImport.FindStringSubmatch(statement); match != nil {
		return parseNames(imported{from: match[1], comment: comment}, match[2])
	}
	return nil, fmt.Errorf("unsupported import %q", statement)
}

func formatPythonImport(names []imported) string {
	first := names[0]
	if first.name != "" {
		return "from " + first.from + " import " + formatNames(names)
	}
	if root, _, _ := strings.Cut(first.from, "."); first.local != root {
		return "import " + first.from + " as " + first.local
	}
	return "import " + first.from
}

func formatPythonImports(values, types []string) string {
	var text string
	if n := slices.IndexFunc(values, func(s string) bool { return strings.HasPrefix(s, futureImport) }); n >= 0 {
		text = values[n] + "\n\n"
		values = slices.Delete(values, n, n+1)
	}
	text += strings.Join(values, "\n")
	if len(types) > 0 {
		text += "\n\n" + typeChecking + "\n    " + strings.Join(types, "\n    ")
	}
	return text
}
