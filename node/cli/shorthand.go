package cli

import (
	"workmanager/node/cli/screen"
	"workmanager/node/display"
)

// Short names for the formatting functions that most commands use.
var (
	roughly    = display.Duration
	number     = display.Number
	printable  = display.Printable
	fit        = display.Fit
	inSeconds  = display.Seconds
	columns    = display.Columns
	isTerminal = screen.IsTerminal
	widthOf    = screen.Width
)
