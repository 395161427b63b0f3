package pages

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"html"
	"io/fs"
	"net/http"
	"path"
	"regexp"
	"strings"
	"sync"

	"github.com/russross/blackfriday/v2"

	"workmanager/jobs"
)

// manualLayout is a format string for the title, the query, the body and the navigation of a page. Links are
// relative, to work behind a proxy.
const manualLayout = `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>%s · workmanager</title>
<link rel="icon" href="../assets/favicon.svg" type="image/svg+xml">
<link rel="stylesheet" href="../assets/style.css">
<link rel="stylesheet" href="../assets/docs.css">
<script src="../assets/theme.js"></script>
</head>
<body>
<a class="skip" href="#page">Skip to the content</a>
<header class="top">
<strong>workmanager</strong>
<nav aria-label="Pages"><a href="../">Overview</a> <a href="index" aria-current="true">Manual</a> <a href="../docs">API reference</a></nav>
<form class="search" role="search" action="search"><input type="search" name="q" value="%s" maxlength="200" aria-label="Search the manual" placeholder="Search the manual"> <button>Search</button></form>
</header>
<main class="manual">
<article id="page" class="card">%s</article>
<nav aria-label="Manual" class="card topics">%s</nav>
</main>
</body>
</html>
`

// manual is the rendered manual.
type manual struct {
	documents  map[string]document // the pages and images, by name
	navigation []navSection
	sections   func() []section // built at the first search
}

// page returns a page with the manual's layout. body is HTML.
func (m *manual) page(name, title, body, query string) document {
	page := fmt.Appendf(nil, manualLayout, html.EscapeString(title), html.EscapeString(query), body, renderNavigation(m.navigation, name))
	return newDocument(mediaTypes[".html"], page)
}

// ServeManual serves a page or image of the manual below /docs/.
func (s *Site) ServeManual(w http.ResponseWriter, r *http.Request) error {
	m, err := s.manual()
	if err != nil {
		return fmt.Errorf("render the manual: %w", err)
	}
	name := strings.TrimPrefix(r.URL.Path, "/docs/")
	d, ok := m.documents[strings.TrimSuffix(name, ".md")]
	if !ok {
		return jobs.Errorf(jobs.CodeNoRoute, "%s: no such page; /docs/index lists them", jobs.Clip(name))
	}
	d.ServeHTTP(w, r)
	return nil
}

func renderManual(root fs.FS) (*manual, error) {
	files, err := fs.ReadDir(root, "docs")
	if err != nil {
		return nil, err
	}
	index, err := fs.ReadFile(root, "docs/index.md")
	if err != nil {
		return nil, err
	}
	m := &manual{documents: map[string]document{}, navigation: parseIndex(string(index))}
	type source struct{ name, title, body string }
	var pages []source
	for _, f := range files {
		text, err := fs.ReadFile(root, path.Join("docs", f.Name()))
		if err != nil {
			return nil, err
		}
		name, isPage := strings.CutSuffix(f.Name(), ".md")
		if !isPage {
			m.documents[name] = imageDocument(name, text)
			continue
		}
		title, _, _ := strings.Cut(strings.TrimPrefix(string(text), "# "), "\n")
		body := string(renderMarkdown(text))
		m.documents[name] = m.page(name, title, body, "")
		pages = append(pages, source{name, title, body})
	}

	m.sections = sync.OnceValue(func() (all []section) {
		for _, p := range pages {
			all = append(all, parseSections(p.name, p.title, p.body)...)
		}
		return all
	})
	return m, nil
}

// renderMarkdown converts text to HTML, dropping raw HTML. Heading anchors match GitHub's, so
// links work in both places.
func renderMarkdown(text []byte) []byte {
	notInAnchor := regexp.MustCompile(`[^a-z0-9 _-]`)
	parser := blackfriday.New(blackfriday.WithExtensions(blackfriday.NoIntraEmphasis | blackfriday.Tables | blackfriday.FencedCode))
	renderer := blackfriday.NewHTMLRenderer(blackfriday.HTMLRendererParameters{Flags: blackfriday.SkipHTML})
	var b bytes.Buffer
	parser.Parse(text).Walk(func(n *blackfriday.Node, entering bool) blackfriday.WalkStatus {
		if n.Type == blackfriday.Heading && entering {
			var words []byte
			for c := n.FirstChild; c != nil; c = c.Next {
				words = append(words, c.Literal...)
			}
			n.HeadingID = strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(string(words)), ""), " ", "-")
		}
		return renderer.RenderNode(&b, n, entering)
	})
	return b.Bytes()
}

// imageDocument returns an image of the manual, with the media type of its file name.
func imageDocument(name string, image []byte) document {
	ext := path.Ext(name)
	if ext == ".svg" {
		return svgDocument(image)
	}
	return newDocument(mediaTypes[ext], image)
}

// svgDocument returns an SVG with a content security policy that allows only its style element.
func svgDocument(svg []byte) document {
	_, style, _ := bytes.Cut(svg, []byte("<style>"))
	style, _, _ = bytes.Cut(style, []byte("</style>"))
	sum := sha256.Sum256(style)
	d := newDocument(mediaTypes[".svg"], svg)
	d.policy = "default-src 'none'; frame-ancestors 'none'; style-src 'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
	return d
}
