package client

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"workmanager/jobs"
	"workmanager/web/api"
)

func (t *Task) hasGroup() bool { return t.Group != "" || t.Unique || t.Parallel }

func (t *Task) addGroupToQuery(q url.Values) {
	if t.Group != "" {
		q.Set("group", t.Group)
	}
	if t.Unique {
		q.Set("unique", "true")
	}
	if t.Parallel {
		q.Set("parallel", "true")
	}
}

// groupOf returns a job's group, without its place.
func groupOf(j *api.Job) jobs.Group {
	g := jobs.Group{Key: j.Group}
	switch {
	case j.Unique:
		g.Mode = jobs.Unique
	case j.Parallel:
		g.Mode = jobs.Parallel
	}
	return g
}

// explainUnknownGroup replaces the refusal of a node that does not know groups by ErrOldNode.
func explainUnknownGroup(err error) error {
	isUnknownGroup := func(p jobs.Problem) bool {
		return slices.Contains(p.Loc, "group") && strings.HasPrefix(p.Msg, "no such ")
	}
	if e, ok := errors.AsType[*jobs.Error](err); ok && slices.ContainsFunc(e.Problems, isUnknownGroup) {
		return fmt.Errorf("submit a job with a group: %w", ErrOldNode)
	}
	return err
}
