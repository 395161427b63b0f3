package server

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs"
)

type browserWithoutSlots struct{ Browser }

func (browserWithoutSlots) Admit(context.Context, jobs.ReadCost) (func(), error) {
	return nil, jobs.Errorf(jobs.CodeBusy, "no slot")
}

func TestSlots_everyRouteWithFiltersTakesOne(t *testing.T) {
	s := NewWithStubs(Config{Browser: browserWithoutSlots{}, Limits: jobs.DefaultLimits()})
	for _, r := range s.routes {
		path, isGet := strings.CutPrefix(r.pattern, "GET ")
		if !isGet || !slices.Contains(r.query.names, "run") {
			continue
		}
		w := httptest.NewRecorder()
		s.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path+"?run=r", nil))
		if !strings.Contains(w.Body.String(), "no slot") {
			t.Errorf("%s took no slot: %d %s", r.pattern, w.Code, w.Body)
		}
	}
}
