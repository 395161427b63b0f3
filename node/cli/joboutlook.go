package cli

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/client"
	"workmanager/web/wire"
)

const (
	// The places of maxPlaces queued jobs of a list are asked for, placeAskers at a time.
	maxPlaces, placeAskers = 50, 4
	// outlookTimeout bounds all that a list asks for besides its jobs.
	outlookTimeout = 5 * time.Second
)

// outlooks returns for each open job of a list what it waits for or how far it is; "" where the
// job itself says more, or the node does not tell: the list is right without.
func outlooks(ctx context.Context, cl *client.Client, list []jobs.View) []string {
	out := make([]string, len(list))
	if !slices.ContainsFunc(list, func(v jobs.View) bool { return !v.Ended() }) {
		return out
	}
	ctx, cancel := context.WithTimeout(ctx, outlookTimeout)
	defer cancel()
	l, err := cl.Kinds(ctx, api.JobFilter{}, 0)
	if err != nil {
		return out
	}
	kinds := map[string]api.Kind{}
	for _, k := range l.Kinds {
		kinds[k.Kind] = k
	}
	var inLine []int
	for i, v := range list {
		switch k, known := kinds[cmp.Or(v.Kind, jobs.ChainKind)]; {
		case v.Ended() || !known:
		case v.Leased:
			if took := k.RunSeconds; len(took) > 0 && v.Task != nil && v.Task.Done == 0 {
				out[i] = roughly(inSeconds(wire.JobOf(v).RunSeconds)) + " of about " + roughly(inSeconds(took[len(took)/2]))
			}
		case k.Paused:
			out[i] = "paused"
		case v.Task != nil && v.Task.IsLocalOnly() && len(v.Task.Tries) == 0:
			out[i] = "waiting for its run"
		case len(k.Workers) == 0 && k.Totals.Leased == 0 && v.Kind != "":
			out[i] = "no worker for " + k.Kind
		case len(inLine) < maxPlaces && (v.Task == nil || len(v.Task.Tries) == 0):
			inLine = append(inLine, i)
		}
	}
	var asking sync.WaitGroup
	for some := range slices.Chunk(inLine, len(inLine)/placeAskers+1) {
		asking.Go(func() {
			for _, i := range some {
				if e, err := cl.Explain(ctx, list[i].ID); err == nil {
					out[i] = placeInLine(e)
				}
			}
		})
	}
	asking.Wait()
	return out
}

func placeInLine(e api.Explanation) string {
	switch {
	case e.Position == nil:
		return ""
	case e.AtLeast:
		return jobs.Commas(*e.Position) + " or more ahead"
	}
	place := "position " + jobs.Commas(*e.Position+1)
	if e.WaitSeconds > 0 {
		place += ", about " + clockTime(time.Now().Add(inSeconds(e.WaitSeconds)), "15:04")
	}
	return place
}
