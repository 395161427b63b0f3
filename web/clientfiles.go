package web

import _ "embed"

// The clients for other languages, one file each.
var (
	//go:embed clients/workmanager.py
	pythonClientFile []byte
	//go:embed clients/workmanager.mjs
	javaScriptClientFile []byte

	pythonClient     = newDocument("text/x-python; charset=utf-8", pythonClientFile)
	javaScriptClient = newDocument("text/javascript; charset=utf-8", javaScriptClientFile)
)
