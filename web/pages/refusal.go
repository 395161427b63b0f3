package pages

import (
	"fmt"
	"html"
	"net/http"
	"strings"
)

// refusalLayout is a format string for the relative address of the dashboard, a title and a message.
const refusalLayout = `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>%[2]s · workmanager</title>
<link rel="icon" href="%[1]sassets/favicon.svg" type="image/svg+xml">
<link rel="stylesheet" href="%[1]sassets/style.css">
<script src="%[1]sassets/theme.js"></script>
</head>
<body>
<header class="top">
<h1>workmanager</h1>
<nav aria-label="Pages"><a href="%[1]s">Overview</a> <a href="%[1]sdocs/index">Manual</a></nav>
</header>
<main id="main"><section class="card"><h2>%[2]s</h2><p class="error" role="alert">■ %[3]s</p></section></main>
</body>
</html>
`

// WantsPage reports whether r comes from a browser that logs in or out, or reads the manual. Routes of the API never
// qualify, since some HTTP libraries ask for HTML by default.
func WantsPage(r *http.Request) bool {
	path := r.URL.Path
	isPage := path == "/login" || path == "/logout" || strings.HasPrefix(path, "/docs/")
	return isPage && strings.Contains(r.Header.Get("Accept"), "text/html")
}

// Refusal returns a page that explains why r was refused, and sets its headers in h.
func Refusal(h http.Header, r *http.Request, status int, message string) []byte {
	h.Set("Content-Type", mediaTypes[".html"])
	h.Set("Content-Security-Policy", pagePolicy)

	home := "./" + strings.Repeat("../", strings.Count(r.URL.EscapedPath(), "/")-1)
	return fmt.Appendf(nil, refusalLayout, home, http.StatusText(status), html.EscapeString(message))
}
