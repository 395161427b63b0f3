// Package web embeds the files that a node serves: the dashboard (assets), the manual (docs), the Python and JavaScript
// clients, and the API's contract (openapi.yaml). Package server has the routes and their handlers.
package web

import (
	"embed"

	"workmanager/web/pages"
)

//go:generate go run -C .. ./scripts/joinclients

// files has what package pages serves. The files are embedded here, because go:embed cannot reach a
// parent directory.
//
// The assets are written by hand without a build step, except for the libraries in assets/lib, which
// web/lib-build makes. openapi.yaml is the contract, against which the tests check every response. A test
// with -update generates openapi.json from it, so that the binary needs no YAML parser.
//
//go:embed assets docs/*.md docs/*.png docs/*.svg clients/workmanager.py clients/workmanager.mjs openapi.yaml openapi.json
var files embed.FS

var site = pages.New(files)

// Pages returns the pages that are embedded in the binary.
func Pages() *pages.Site { return site }
