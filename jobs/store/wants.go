package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"workmanager/jobs"
	"workmanager/jobs/content"
)

// lacking is what is known of a parked version.
type lacking struct {
	jobs.Want                // the next content to ask for; its size is 0 before the first look
	all       []jobs.Content // that it names
}

// parked is what everybody else knows: which there are, and what each lacks.
type parked struct {
	mu    sync.Mutex // guards the rest
	of    map[jobs.ID]*lacking
	names map[jobs.Value]int // parked versions that name each content
}

func (p *parked) get(id jobs.ID) *lacking {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.of[id]
}

func (p *parked) change(by map[jobs.ID]*lacking) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.of == nil {
		p.of, p.names = map[jobs.ID]*lacking{}, map[jobs.Value]int{}
	}
	for id, now := range by {
		if was := p.of[id]; was != nil {
			for _, c := range was.all {
				if p.names[c.Sum]--; p.names[c.Sum] == 0 {
					delete(p.names, c.Sum)
				}
			}
		}
		if now == nil {
			delete(p.of, id)
			continue
		}
		p.of[id] = now
		for _, c := range now.all {
			p.names[c.Sum]++
		}
	}
}

// named reports whether a parked version names a content: what has come of it stays.
func (p *parked) named(sum jobs.Value) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.names[sum] > 0
}

func (p *parked) ids() []jobs.ID {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.SortedFunc(maps.Keys(p.of), compareIDs)
}

// lacking returns the parked versions that lack a content.
func (p *parked) lacking(sum jobs.Value) (ids []jobs.ID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, want := range p.of {
		if want.Sum == sum {
			ids = append(ids, id)
		}
	}
	return ids
}

// Parked implements sync.Contents.
func (s *Store) Parked(id jobs.ID) bool { return s.parked.get(id) != nil }

// Parks implements sync.Contents.
func (s *Store) Parks() bool {
	s.parked.mu.Lock()
	defer s.parked.mu.Unlock()
	return len(s.parked.of) > 0
}

// Wants implements sync.Contents.
func (s *Store) Wants(_ context.Context, most int) ([]jobs.Want, error) {
	s.parked.mu.Lock()
	defer s.parked.mu.Unlock()
	var out []jobs.Want
	for _, l := range s.parked.of {
		if l.Size > 0 {
			out = append(out, l.Want)
		}
	}
	slices.SortFunc(out, func(a, b jobs.Want) int { return cmp.Or(cmp.Compare(a.Size, b.Size), compareIDs(a.ID, b.ID)) })
	return out[:min(len(out), most)], s.Err()
}

// Offer implements sync.Contents.
func (s *Store) Offer(ctx context.Context, want jobs.Want) (out jobs.Offer, err error) {
	if out.Body, err = s.content(ctx, jobs.Content{Sum: want.Sum, Size: want.Size}); err == nil || !errors.Is(err, fs.ErrNotExist) {
		return out, err
	}
	out.Body = nil
	err = s.write(ctx, 1, func(w *writer) (err error) {
		_, out.Row, err = w.here(want.ID)
		return err
	})
	return out, err
}

// Got implements sync.Contents.
func (s *Store) Got(ctx context.Context, want jobs.Want, o jobs.Offer) (changed []jobs.Changed, err error) {
	var held *content.Held
	if o.Body != nil {
		defer o.Body.Close()           //nolint:errcheck // it was only read
		if !s.parked.named(want.Sum) { // it came late
			return nil, nil
		}
		if held, err = s.files.Receive(ctx, io.LimitReader(o.Body, want.Size+1), want.Size); err != nil {
			return nil, err
		}
		defer held.Release()
		if held.Sum != want.Sum {
			return nil, fmt.Errorf("the peer was asked for the content %.16s and sent another", want.Sum)
		}
	}
	err = s.write(ctx, 2, func(w *writer) error {
		from := len(w.changed)
		if held == nil {
			err = w.answered(want, o.Row)
		} else {
			err = w.arrived(held)
		}
		if err != nil {
			return err
		}
		if err := w.lookAgain(); err != nil {
			return err
		}
		changed = slices.Clone(w.changed[from:])
		return nil
	})
	return changed, err
}

// arrived has the parked versions looked at again that lack a content: it is here.
func (w *writer) arrived(h *content.Held) error {
	if w.s.parked.named(h.Sum) && h.Small != nil {
		if err := w.once.exec("INSERT INTO contents (sum, bytes) VALUES (?, ?) ON CONFLICT DO NOTHING", h.Sum[:], h.Small); err != nil {
			return err
		}
	}
	for _, id := range w.s.parked.lacking(h.Sum) {
		w.lookAt(id)
	}
	return nil
}

// answered takes an answer without bytes: the peer's row, or that it has none.
func (w *writer) answered(want jobs.Want, in *jobs.Row) error {
	if !w.isParked(want.ID) {
		return nil
	}
	p, boot, err := w.parkedVersion(want.ID)
	if err != nil || boot != want.Boot || p.LSeq != want.LSeq { // another version was asked for
		return err
	}
	if in != nil {
		floor, _ := w.s.Floor()
		return w.receiveKind(*in, boot, floor)
	}
	return w.giveUpVersion(&p)
}

// giveUpVersion drops a parked version whose content nobody has. If there is a row in effect
// the job is computed again, and else it waits for its client to submit it again.
func (w *writer) giveUpVersion(p *jobs.Row) error {
	if err := w.unpark(p.Job.ID); err != nil {
		return err
	}
	_, here, err := w.here(p.Job.ID)
	if err != nil || here != nil {
		return err
	}
	missing := jobs.Row{Job: p.Job.Miss(w.stamp()), Brief: p.Brief.With(0, "")}
	return w.insertKind(row{job: missing.Job}, &missing)
}

// giveUpParked gives up all parked versions: the peer that had their contents is no more.
func (w *writer) giveUpParked() error {
	for _, id := range w.s.parked.ids() {
		if !w.isParked(id) {
			continue
		}
		p, _, err := w.parkedVersion(id)
		if err == nil {
			err = w.giveUpVersion(&p)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
