// Package pages serves the files that are embedded in the binary, and writes the report of a run, which reuses
// the dashboard's scripts. It needs no node, and does not depend on the caller's identity.
//
//	site.go        Site, and single files such as openapi.yaml and the Python and JavaScript clients
//	document.go    the response for any file: media type, ETag and Content-Security-Policy
//	assets.go      the dashboard and the login page, with their scripts and styles
//	manual.go      renders the manual from Markdown: layout and anchors
//	navigation.go  derives the manual's navigation from docs/index.md
//	search.go      ranks the sections of the manual; search_index.go has their terms, and search_query.go parses a query
//	refusal.go     the page for a refused login or search
//	report.go      the HTML file of "workmanager run --report"; report.html is its template
//
// The content is in the parent directory: web/assets has the dashboard, web/docs the manual and
// web/clients the clients. web/embed.go lists the embedded files, and web/server/routes.go has the paths.
// The tests are in package server.
package pages
