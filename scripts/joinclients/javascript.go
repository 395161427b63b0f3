package main

import (
	"fmt"
	"regexp"
	"strings"
)

var javaScript = language{
	dir:    clientsDir + "/source/javascript",
	output: "workmanager.mjs",
	modules: []string{
		"models", "errors", "encoding", "values", "options", "signals", "transport", "plain_waits", "follow_ups", "batching", "bulk",
		"stopping", "node_steps", "chain", "turns", "step_waits", "steps",
		"texts", "execution", "leasing", "renewals", "keeper", "exiting", "worker", "handler_process", "watching", "waiting", "client",
		"fake_jobs", "fake_filters", "fake_steps", "fake", "index",
	},
	comment:     "//",
	separator:   "\n",
	header:      regexp.MustCompile(`\A(?:((?://.*\n)+)|/\*\*((?s).*?)\*/\n)`),
	importStart: regexp.MustCompile(`^(import |export [{*]|/\*\* @import )`),
	lateImport:  regexp.MustCompile(`^import |^export (\*|default |\{[^}]|\{$)|@import |\bimport\(["']\.`),
	definition: regexp.MustCompile(`^(?:export )?(?:async )?(?:function\*?|class|const|let) (\w+)` +
		`|^(?:/\*| )\* @(?:typedef \{.*?\}|callback) (\w+)(?: [^:?]|$)`),
	parseImport:  parseJavaScriptImport,
	formatImport: formatJavaScriptImport,
	// An external type is left out: the joined file finds it among the values, or tsc reports it.
	formatAll: func(values, _ []string) string { return strings.Join(values, "\n") },
}

var javaScriptImport = regexp.MustCompile(`^(import|export|/\*\* @import) (?:(\w+)|\{([^}]*)\}) from "([^"]+)"(?:;| \*/)( //.*)?$`)

func parseJavaScriptImport(statement string) ([]imported, error) {
	match := javaScriptImport.FindStringSubmatch(statement)
	if match == nil {
		return nil, fmt.Errorf("unsupported import %q", statement)
	}
	keyword, defaultName, list, from := match[1], match[2], match[3], match[4]
	if file, ok := strings.CutPrefix(from, "./"); ok {
		from = "." + strings.TrimSuffix(file, ".mjs")
	}
	base := imported{from: from, comment: match[5], typeOnly: keyword == "/** @import", reexport: keyword == "export"}
	if defaultName != "" {
		base.local = defaultName
		return []imported{base}, nil
	}
	return parseNames(base, list)
}

func formatJavaScriptImport(names []imported) string {
	first := names[0]
	if first.name == "" {
		return fmt.Sprintf("import %s from %q;", first.local, first.from)
	}
	return fmt.Sprintf("import { %s } from %q;", formatNames(names), first.from)
}
