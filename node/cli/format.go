package cli

import (
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/node/cli/internal/screen"
)

// The formats of -o. json is one indented document; jsonl has the same fields, one item per line.
const (
	formatTable = "table"
	formatJSON  = "json"
	formatJSONL = "jsonl"
	formatID    = "id"
)

// Without -o, a command prints a table on a terminal. On a pipe the default depends on the flag:
//
//	listFlag      items with IDs: one ID per line
//	linesFlag     items without IDs, or with more fields: one JSON object per line
//	documentFlag  a status: one JSON document
//
// reportFlag (text for people) and outputFlag have the same default on a terminal and on a pipe.
// TestFormats lists the commands of each group.

func listFlag(more ...string) cli.Flag {
	return terminalOutputFlag(formatID, append([]string{formatTable, formatJSON, formatJSONL, formatID}, more...)...)
}

func linesFlag(more ...string) cli.Flag {
	return terminalOutputFlag(formatJSONL, append([]string{formatTable, formatJSON, formatJSONL}, more...)...)
}

func documentFlag(more ...string) cli.Flag {
	return terminalOutputFlag(formatJSON, append([]string{formatTable, formatJSON, formatJSONL}, more...)...)
}

func reportFlag() cli.Flag { return outputFlag(formatTable, formatJSON, formatJSONL) }

// outputFlag returns a -o flag whose default is always the first format.
func outputFlag(formats ...string) cli.Flag {
	return &cli.GenericFlag{
		Name: "output", Aliases: []string{"o"}, Category: groupClient,
		Usage: "`FORMAT`: " + strings.Join(formats, ", "),
		Value: &choice{formats[0], formats},
	}
}

// terminalOutputFlag returns a -o flag whose default is table on a terminal and pipe otherwise.
func terminalOutputFlag(pipe string, formats ...string) cli.Flag {
	return &cli.GenericFlag{
		Name: "output", Aliases: []string{"o"}, Category: groupClient,
		Usage:       "`FORMAT`: " + strings.Join(formats, ", "),
		DefaultText: "table on a terminal, else " + pipe,
		Value:       &terminalFormat{choice{of: formats}, pipe},
	}
}

// terminalFormat is a value of -o whose default depends on whether stdout is a terminal.
type terminalFormat struct {
	choice
	pipe string // the default if stdout is not a terminal
}

// format returns the value of -o, or the command's default.
func format(c *cli.Context) string {
	v, ok := c.Generic("output").(*terminalFormat)
	switch {
	case !ok:
		return c.Generic("output").(*choice).value
	case v.value != "":
		return v.value
	case screen.IsTerminal(c.App.Writer):
		return formatTable
	}
	return v.pipe
}

// formatOrTable returns the value of -o, or table even on a pipe: monitoring systems expect text.
func formatOrTable(c *cli.Context) string {
	if v, ok := c.Generic("output").(*terminalFormat); ok && v.value != "" {
		return v.value
	}
	return formatTable
}
