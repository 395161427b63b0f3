package client

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"workmanager/web/api"
)

const (
	textInterval  = 100 * time.Millisecond // between uploads, unless a text begins or ends
	textRepeat    = 2 * time.Second        // between the uploads of a silent or refused text
	textFlushWait = time.Second            // how long an outcome waits for the end of its text

	// maxHeldText is enough beyond api.MaxTextBytes to show that a text was cut, also inside a character.
	maxHeldText = api.MaxTextBytes + utf8.UTFMax
)

// Emit adds to the job's live text, which [Client.Follow] yields while the job runs. The text is a preview: it
// restarts with each call of the handler, ends at 1 MiB, and is not stored. Emit never blocks or fails, and is safe
// for concurrent use. A character may be split between two calls.
func (j *Leased) Emit(text string) {
	if j.lease == nil || text == "" { // nil in a handler's unit test
		return
	}

	t := &j.lease.text
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.isClosed || len(t.data) > api.MaxTextBytes {
		return
	}

	text, t.partial = cutPartialRune(t.partial + text)
	text = strings.ToValidUTF8(text, "\uFFFD")
	t.data = append(t.data, text[:min(len(text), maxHeldText-len(t.data))]...)

	if t.emitted != nil {
		notify(t.emitted)
	} else if t.flushed == nil {
		t.flushed = make(chan struct{})
		j.lease.c.texts.add(j.lease)
	}
}

// notify sends to c, unless that would block.
func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// cutPartialRune splits text before a character that lacks its last bytes.
func cutPartialRune(text string) (whole, partial string) {
	for i := max(len(text)-utf8.UTFMax+1, 0); i < len(text); i++ {
		if !utf8.FullRuneInString(text[i:]) {
			return text[:i], text[i:]
		}
	}
	return text, ""
}

// RestartText discards the job's live text, because its handler is to be called again.
//
// Unsupported: it serves workmanager's own worker and runner, and may change in any release.
func (j *Leased) RestartText() {
	if j.lease == nil {
		return
	}

	t := &j.lease.text
	t.mu.Lock()
	defer t.mu.Unlock()
	t.call++
	t.data, t.partial = nil, ""
	t.sent, t.triedAt = 0, time.Time{}
}

// EndText sends the rest of the job's live text, and returns within a second. isWhole is false if some of it may be
// lost. Only the first call has an effect.
//
// Unsupported: it serves workmanager's own worker and runner, and may change in any release.
func (l *Lease) EndText(ctx context.Context, isWhole bool) {
	t := &l.l.text
	t.mu.Lock()
	isSent := t.flushed != nil && !t.isClosed
	if !t.isClosed {
		t.isClosed, t.isWhole = true, isWhole && t.partial == ""
	}
	t.mu.Unlock()
	if !isSent {
		return
	}

	defer l.l.c.texts.remove(&l.l)
	l.l.c.texts.hurry()
	select {
	case <-t.flushed:
	case <-ctx.Done():
	case <-time.After(textFlushWait):
	}
}

// dropText ends the job's live text without waiting for the nodes.
func (l *Lease) dropText() {
	t := &l.l.text
	t.mu.Lock()
	defer t.mu.Unlock()
	t.isClosed = true
	if t.flushed != nil {
		l.l.c.texts.remove(&l.l)
	}
}

// liveText is what the handler of a lease has emitted. The zero value is empty.
type liveText struct {
	emitted chan struct{} // set in a handler process, which sends the text in frames; receives a value after an Emit

	mu       sync.Mutex // guards the rest; taken before textSender.mu
	call     int        // see api.TextPart
	data     []byte     // valid UTF-8 up to api.MaxTextBytes
	partial  string     // the start of a character that follows data
	isClosed bool       // the handler has ended
	isWhole  bool       // see EndText

	sent      int // as far as the nodes have data
	triedAt   time.Time
	isRefused bool
	flushed   chan struct{} // made when the text joins the textSender; closed when its last part needs no more tries
}

// takeUnsent returns the bytes that a handler process has yet to send.
func (t *liveText) takeUnsent() []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	unsent := t.data[t.sent:]
	t.sent = len(t.data)
	return unsent
}

// end returns the last boundary of characters up to limit and api.MaxTextBytes. t.mu is held.
func (t *liveText) end(limit int) int {
	end := min(limit, api.MaxTextBytes, len(t.data))
	for t.sent < end && end < len(t.data) && !utf8.RuneStart(t.data[end]) {
		end--
	}
	return end
}

// backlog returns how many bytes the nodes lack.
func (t *liveText) backlog() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.end(len(t.data)) - t.sent
}

// nextPart returns a part with up to room bytes, if one is due.
func (t *liveText) nextPart(room int) (_ api.TextPart, isDue bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	end := t.end(t.sent + room)
	hasNews := end > t.sent && !t.isRefused
	if !hasNews && !t.isClosed && time.Since(t.triedAt) < textRepeat {
		return api.TextPart{}, false
	}
	return api.TextPart{Call: t.call, Offset: int64(t.sent), Text: string(t.data[t.sent:end]), Last: t.isWhole && end == len(t.data)}, true
}

// record notes the offset that a node has returned for a part, and reports whether the text is finished.
func (t *liveText) record(p *api.TextPart, offset int64) (isFinished, isClosed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p.Call != t.call {
		return false, t.isClosed
	}

	t.triedAt, t.isRefused = time.Now(), offset < 0
	if !t.isRefused {
		t.sent = min(int(offset), len(t.data), api.MaxTextBytes)
	}

	if !t.isClosed {
		return false, false
	}
	isLastDue := t.isWhole && len(t.data) <= api.MaxTextBytes && !p.Last
	isComplete := t.sent == t.end(len(t.data)) && !isLastDue
	return t.isRefused || isComplete, true
}

// textSender uploads the live texts of a Client's jobs, all in one request. Its goroutine runs while there are any.
type textSender struct {
	mu     sync.Mutex // guards the rest
	leases map[*lease]struct{}
	wake   chan struct{}      // ends the pause between uploads
	stop   context.CancelFunc // ends the goroutine and its upload
}

func (s *textSender) add(l *lease) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.leases) == 0 {
		ctx, stop := context.WithCancel(context.Background())
		s.leases = map[*lease]struct{}{}
		s.wake = make(chan struct{}, 1)
		s.stop = stop
		go s.run(ctx, l.c, s.leases, s.wake)
	}
	s.leases[l] = struct{}{}
	notify(s.wake)
}

func (s *textSender) remove(l *lease) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.leases, l)
	if len(s.leases) == 0 {
		s.stop()
	}
}

func (s *textSender) hurry() {
	s.mu.Lock()
	defer s.mu.Unlock()
	notify(s.wake)
}

// run gets the fields of s as they were at its start, since its successor may start before it has returned.
func (s *textSender) run(ctx context.Context, c *Client, leases map[*lease]struct{}, wake <-chan struct{}) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-wake:
		case <-time.After(textInterval):
		}

		s.mu.Lock()
		current := slices.Collect(maps.Keys(leases))
		s.mu.Unlock()
		s.send(ctx, c, current)
	}
}

// send uploads the parts that are due. The shortest go first, so that one long text delays no other.
func (s *textSender) send(ctx context.Context, c *Client, leases []*lease) {
	backlogs := map[*lease]int{}
	for _, l := range leases {
		backlogs[l] = l.text.backlog()
	}
	slices.SortFunc(leases, func(x, y *lease) int { return cmp.Compare(backlogs[x], backlogs[y]) })

	var up api.TextUpload
	var due []*lease
	room := api.MaxTextUploadBytes
	for _, l := range leases {
		if p, isDue := l.text.nextPart(room); isDue && len(due) < api.MaxTextParts {
			p.Lease = l.ticket
			room -= len(p.Text)
			up.Parts = append(up.Parts, p)
			due = append(due, l)
		}
	}
	if len(due) == 0 {
		return
	}

	receipt, err := postJSON[api.TextReceipt](ctx, c, "/v1/texts", up)
	if err != nil || len(receipt.Offsets) != len(due) { // the text is only a preview, and renewals report an outage
		receipt.Offsets = slices.Repeat([]int64{api.TextRefused}, len(due))
	}

	for i, l := range due {
		isFinished, isClosed := l.text.record(&up.Parts[i], receipt.Offsets[i])
		if isFinished {
			s.remove(l)
			close(l.text.flushed)
		} else if isClosed {
			s.hurry()
		}
	}
}
