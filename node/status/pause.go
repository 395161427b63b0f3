package status

import (
	"cmp"
	"context"
	"strings"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/wire"
)

// addPauses adds the pauses to a status. One that holds all open jobs is the forecast.
func (r *Reader) addPauses(ctx context.Context, st *api.Status) error {
	pauses, err := r.store.Pauses(ctx)
	if len(pauses) == 0 {
		return err
	}
	st.Pauses = wire.PausesOf(pauses)
	p := pauses.Of("")
	for _, kind := range r.openKinds() {
		if pauses.Of(kind) == nil {
			return nil
		}
		p = cmp.Or(p, pauses.Of(kind))
	}
	for _, f := range []*api.Forecast{&st.Forecast, &st.Plain} {
		if p != nil && f.State != api.ForecastSplit {
			f.State, f.Text, f.LeftSeconds, f.DoneAt = api.ForecastStalled, "Paused"+byWhom(p), 0, nil
			f.Reason = "Jobs that run go on, and new ones are accepted. 'workmanager queue resume' ends the pause."
		}
	}
	return nil
}

func (r *Reader) openKinds() (kinds []string) {
	if r.store.Counts().Open > 0 {
		kinds = append(kinds, jobs.ChainKind)
	}
	for _, k := range r.store.Kinds() {
		if k.Queued > 0 {
			kinds = append(kinds, k.Kind)
		}
	}
	return kinds
}

func byWhom(p *jobs.Pause) string {
	return strings.TrimSuffix(" by "+cmp.Or(p.By, "an operator")+": "+strings.TrimSuffix(p.Reason, "."), ": ")
}

// explainPause explains a job that waits for the end of a pause, if it does.
func (r *Reader) explainPause(ctx context.Context, e *api.Explanation, v *jobs.View) (bool, error) {
	pauses, err := r.store.Pauses(ctx)
	p := pauses.Of(cmp.Or(v.Kind, jobs.ChainKind))
	if p == nil || v.State() != jobs.StateQueued {
		return false, err
	}
	e.Text = "It waits because " + cmp.Or(p.Kind, "the queue") + " is paused" + byWhom(p) + "."
	return true, nil
}
