package cli

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"mime"
	"net/http"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/dustin/go-humanize"
	"github.com/jedib0t/go-pretty/v6/text"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/node/agent"
	"workmanager/node/run"
)

const (
	// maxFailuresShown is up to how many failures each are told of at the end; more are
	// grouped.
	maxFailuresShown = 5
	// maxGroups is how many groups there are then.
	maxGroups = 10
	// explainTimeout is how long the node is asked about them.
	explainTimeout = 3 * time.Second
)

// runFailure is one job of a run that has no output.
type runFailure struct {
	Input string `json:"input"`
	Error string `json:"error"`
	ID    string `json:"id"`

	line        bool // the input is no file
	isCancelled bool
	job         jobs.ID
	reason      string   // Error without what is in stderr
	stderr      []string // its last lines
	where       string   // it failed, if that says something
	notes       []string // what follows
}

// said keeps the last two lines of what the program said.
func (f *runFailure) said(stderr []byte) {
	f.reason = strings.TrimSuffix(f.Error, ": "+command.LastLine(stderr))
	stderr = stderr[max(0, len(stderr)-4096):]
	f.stderr = nil
	for line := range strings.FieldsFuncSeq(string(stderr), func(c rune) bool { return c == '\n' || c == '\r' }) {
		if line = strings.TrimSpace(line); line != "" {
			f.stderr = append(f.stderr, line)
		}
	}
	f.stderr = slices.Clone(f.stderr[max(0, len(f.stderr)-2):])
}

// explain finds out what can be said of the few failures there are.
func (s *runScreen) explain(worker string) {
	ctx, cancel := context.WithTimeout(s.c.Context, explainTimeout)
	defer cancel()
	for i := range s.failures {
		f := &s.failures[i]
		if f.job != (jobs.ID{}) {
			if v, err := s.cfg.Client.Job(ctx, f.job, 0); err == nil && v.Task != nil { // else less is said
				if v.Rank == jobs.Failed && f.stderr == nil && v.Err != "" { // another worker had it last
					f.Error = v.Err
					var stderr bytes.Buffer
					_ = s.cfg.Client.Stderr(ctx, f.job, &stderr) // as before
					f.said(stderr.Bytes())
				}
				f.tried(v.Task.Tries, worker)
			}
		}
		if !f.line {
			if what := looksLike(f.Input); what != "" {
				f.notes = append(f.notes, "The file looks like "+what)
			}
		}
	}
}

// tried says what the runs of a job tell: whether it is the job that fails, or a worker.
// here is the one of this process, which the next try would meet again.
func (f *runFailure) tried(tries []jobs.Try, here string) {
	workers, errors := map[string]bool{}, map[string]bool{}
	for _, t := range tries {
		if t.Error != "" && !t.Lost {
			workers[t.Worker], errors[general(t.Error, f.Input)] = true, true
		}
	}
	switch {
	case len(workers) > 1 && len(errors) == 1:
		f.where = fmt.Sprintf("the same on %d workers", len(workers))
	case len(workers) == 1 && !workers[here]:
		for name := range workers {
			f.where = "only on " + printable(name)
		}
		if agent.CauseOf(f.Error) == agent.Unknown {
			f.notes = append(f.notes, "A retry may pass")
		}
	}
}

// looksLike says what a file is by its content, if that is certain and its name certainly
// says something else.
func looksLike(name string) string {
	if info, err := os.Stat(name); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	f, err := os.Open(name)
	if err != nil {
		return ""
	}
	defer f.Close()
	head, err := io.ReadAll(io.LimitReader(f, 512))
	if err != nil {
		return ""
	}
	is, said := family(http.DetectContentType(head)), family(mime.TypeByExtension(path.Ext(name)))
	if is == said || said == "" {
		return ""
	}
	return is
}

// family is what people call a media type. It is "" for those that have many forms, such as
// text, archives and whatever is XML, and for those known by two bytes only.
func family(mediaType string) string {
	kind, _, _ := strings.Cut(mediaType, ";")
	group, _, _ := strings.Cut(kind, "/")
	switch {
	case strings.HasSuffix(kind, "+xml") || kind == "image/bmp" || kind == "image/x-icon":
		return ""
	case kind == "text/html":
		return "HTML"
	case kind == "application/pdf":
		return "a PDF"
	case group == "image":
		return "an image"
	case group == "audio" || group == "video" || kind == "application/ogg":
		return "a recording"
	}
	return ""
}

// runEnd is how a run has ended.
type runEnd struct {
	sum      run.Summary
	took     time.Duration
	files    bool // the outputs are files
	failures []runFailure
	page     string // the dashboard that has all of them, if there is one
	flag     string // what other commands need to find the node
}

// text is for people, on a terminal of some columns.
func (e *runEnd) text(width int) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s of %s done in %s", jobs.Commas(int64(e.sum.Done)), jobs.Commas(int64(e.sum.Done+e.sum.Failed)), spaced(e.took))
	if e.sum.Done > 0 {
		b.WriteString(": ")
		if e.files {
			b.WriteString(jobs.Plural(e.sum.Done, "file") + ", ")
		}
		b.WriteString(humanize.IBytes(uint64(max(e.sum.Bytes, 0))))
	}
	if e.sum.Before > 0 {
		fmt.Fprintf(&b, ", %s from an earlier run", jobs.Commas(int64(e.sum.Before)))
	}
	b.WriteString(".")
	var warnings string
	if e.sum.Outdated > 0 {
		warnings += "\nWarning: " + printable(run.OutdatedText(e.sum.Outdated, e.sum.Changed)) + "."
	}
	if lost := slices.Compact(slices.Sorted(slices.Values(e.sum.LostFiles))); len(lost) > 0 {
		warnings += "\nWarning: only stdout comes back from workers, so these files are lost: " + printable(run.ListText(lost))
	}
	for _, w := range e.sum.Warnings {
		warnings += "\nWarning: " + printable(w)
	}
	if len(e.failures) == 0 {
		return b.String() + warnings
	}
	fmt.Fprintf(&b, " %s failed:\n\n", jobs.Commas(int64(len(e.failures))))
	if len(e.failures) <= maxFailuresShown {
		for _, f := range e.failures {
			f.write(&b, width)
		}
	} else {
		writeGroups(&b, e.failures, width)
	}
	b.WriteString(warnings)
	if slices.ContainsFunc(e.failures, func(f runFailure) bool { return !f.isCancelled }) {
		b.WriteString("\nRun the same command again to retry the failed jobs.")
	}
	if i := slices.IndexFunc(e.failures, func(f runFailure) bool { return f.job != jobs.ID{} }); i >= 0 {
		b.WriteString("\nDetails:  workmanager job get " + e.failures[i].ID + e.flag)
	}
	if e.page != "" {
		b.WriteString("\nDashboard:  " + e.page)
	}
	return b.String()
}

func (f *runFailure) write(b *strings.Builder, width int) {
	why := cmp.Or(f.reason, f.Error)
	if f.where != "" {
		why += ", " + f.where
	}
	if len(f.notes) > 0 {
		why += ". " + strings.Join(f.notes, ". ") + "."
	}
	name := fit(f.Input, width/2)
	room := max(width-columns(name)-4, 20)
	for line := range strings.Lines(text.WrapSoft(fit(why, 3*room), room)) {
		fmt.Fprintf(b, "  %s  %s\n", name, strings.TrimSpace(line))
		name = strings.Repeat(" ", columns(name))
	}
	for _, line := range f.stderr {
		fmt.Fprintf(b, "      %s\n", fit(line, width-6))
	}
}

// writeGroups writes a line for all failures with the same error, the most frequent first.
func writeGroups(b *strings.Builder, failures []runFailure, width int) {
	type group struct {
		first runFailure
		n     int
	}
	of := map[string]*group{}
	var groups []*group
	for _, f := range failures {
		key := general(f.Error, f.Input)
		if of[key] == nil {
			of[key] = &group{first: f}
			groups = append(groups, of[key])
		}
		of[key].n++
	}
	slices.SortStableFunc(groups, func(a, b *group) int { return b.n - a.n })
	more := groups[min(len(groups), maxGroups):]
	groups = groups[:len(groups)-len(more)]
	counts, errors, inputs := len(jobs.Commas(int64(groups[0].n))), 0, make([]string, len(groups))
	room := width
	for i, g := range groups {
		inputs[i] = fit(g.first.Input, 20)
		if g.n > 1 {
			inputs[i] += ", ..."
		}
		errors = max(errors, columns(printable(g.first.Error)))
		room = min(room, width-counts-len("   x   ")-columns(inputs[i]))
	}
	errors = min(errors, max(room, 20))
	for i, g := range groups {
		why := fit(g.first.Error, errors)
		fmt.Fprintf(b, "  %*s x %s%s  %s\n", counts, jobs.Commas(int64(g.n)), why, strings.Repeat(" ", errors-columns(why)), inputs[i])
	}
	if len(more) > 0 {
		n := 0
		for _, g := range more {
			n += g.n
		}
		fmt.Fprintf(b, "  %s with other errors\n", jobs.Commas(int64(n)))
	}
}

var digits = regexp.MustCompile(`0x[0-9a-fA-F]+|[0-9]+([.,][0-9]+)*`)

// general is an error without what is of one job only: the names of its input, and numbers.
func general(text, input string) string {
	base := path.Base(input)
	for _, name := range []string{input, base, strings.TrimSuffix(base, path.Ext(base))} {
		text = withoutWord(text, name)
	}
	return digits.ReplaceAllString(text, "")
}

// withoutWord takes a word out of a text, but not out of longer words.
func withoutWord(text, word string) string {
	var b strings.Builder
	for word != "" {
		at := strings.Index(text, word)
		if at < 0 {
			break
		}
		end := at + len(word)
		before, _ := utf8.DecodeLastRuneInString(text[:at])
		after, _ := utf8.DecodeRuneInString(text[end:])
		b.WriteString(text[:at])
		if partOfWord(before) || partOfWord(after) {
			b.WriteString(word)
		}
		text = text[end:]
	}
	return b.String() + text
}

func partOfWord(c rune) bool {
	return c != utf8.RuneError && (unicode.IsLetter(c) || unicode.IsDigit(c))
}

// stoppedText is the summary of an interrupted run. all is 0 if the total is unknown, and
// workers continue the given number of others.
func stoppedText(done, all, others int) string {
	of := ""
	if all > 0 {
		of = " of " + jobs.Commas(int64(all))
	}
	text := fmt.Sprintf("stopped; %s%s %s done and kept. The same command resumes.", jobs.Commas(int64(done)), of, oneOrMore(done, "is", "are"))
	if others > 0 {
		text += fmt.Sprintf("\n%s %s on workers. The same command collects %s.", jobs.Plural(others, "job"), oneOrMore(others, "continues", "continue"), oneOrMore(others, "its output", "their outputs"))
	}
	return text
}

func oneOrMore(n int, one, more string) string {
	if n == 1 {
		return one
	}
	return more
}
