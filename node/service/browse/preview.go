package browse

import (
	"context"
	"strings"
	"unicode"
	"unicode/utf8"

	"workmanager/jobs"
)

// previewRunes is the length of a preview.
const previewRunes = 80

// Previews returns the start of each job's input, if that is small, text, and still stored. The caller must
// have checked access to the jobs.
func (b *Browser) Previews(ctx context.Context, ids []jobs.ID) (map[jobs.ID]string, error) {
	heads, err := b.Store.Browser.InputHeads(ctx, ids, (previewRunes+1)*utf8.UTFMax)
	previews := make(map[jobs.ID]string, len(heads))
	for id, head := range heads {
		previews[id] = previewOf(string(head))
	}
	return previews, err
}

// previewOf returns the start of a text on one line, or "" if it is not text.
func previewOf(text string) string {
	runes := []rune(strings.TrimPrefix(text, "\uFEFF"))
	suffix := ""
	if len(runes) > previewRunes {
		runes, suffix = runes[:previewRunes], "…"
	}
	for _, r := range runes {
		isControl := unicode.IsControl(r) && !unicode.IsSpace(r)
		if isControl || r == utf8.RuneError {
			return ""
		}
	}
	return strings.Join(strings.Fields(string(runes)), " ") + suffix
}
