package server_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"workmanager/jobs/jobstest"
)

func TestOpenAPI_suitsGenerators(t *testing.T) {
	d, err := loadAPIDoc()
	jobstest.Check(t, err)
	c := d.doc.Components
	names := slices.Collect(maps.Keys(c.Schemas))
	names = slices.AppendSeq(names, maps.Keys(c.Parameters))
	names = slices.AppendSeq(names, maps.Keys(c.Headers))
	names = slices.AppendSeq(names, maps.Keys(c.RequestBodies))
	names = slices.AppendSeq(names, maps.Keys(c.Responses))
	checkDistinctIdentifiers(t, "components", names)

	jobstest.Check(t, d.doc.WalkSchemas(func(where string, ref *openapi3.SchemaRef) error {
		s := ref.Value
		if s.Type.Includes("integer") && s.Format != "int64" {
			t.Errorf("%s: an integer needs format: int64", where)
		}
		if len(s.Type.Slice()) > 1 && !s.Type.Includes("null") {
			t.Errorf("%s: use oneOf instead of a list of types", where)
		}
		checkDistinctIdentifiers(t, where, slices.Collect(maps.Keys(s.Properties)))
		return nil
	}))

	for _, item := range d.doc.Paths.Map() {
		for _, op := range item.Operations() {
			var params []string
			for _, p := range slices.Concat(item.Parameters, op.Parameters) {
				params = append(params, p.Value.Name)
			}
			checkDistinctIdentifiers(t, op.OperationID, params)
			if op.RequestBody != nil {
				checkRequestTypes(t, op.OperationID, op.RequestBody.Value.Content)
			}
		}
	}
}

// checkDistinctIdentifiers reports names that differ only in letter case and punctuation.
func checkDistinctIdentifiers(t *testing.T, where string, names []string) {
	t.Helper()
	punctuation := strings.NewReplacer("_", "", "-", "", ".", "", " ", "")
	seen := map[string]bool{}
	for _, name := range names {
		id := strings.ToLower(punctuation.Replace(name))
		if seen[id] {
			t.Errorf("%s: duplicate name %s", where, name)
		}
		seen[id] = true
	}
}

// checkRequestTypes reports media types with which a generated client would not send bytes unchanged.
func checkRequestTypes(t *testing.T, where string, content openapi3.Content) {
	t.Helper()
	raw := content["application/octet-stream"]
	if raw != nil && raw.Schema.Value.Format != "binary" {
		t.Errorf("%s: bytes need format: binary", where)
	}
	for name := range content {
		if strings.Contains(name, "*") {
			t.Errorf("%s: %s is not a concrete media type", where, name)
		}
		isPreferred := name == "application/json" || strings.Contains(name, "form")
		if raw != nil && isPreferred {
			t.Errorf("%s: generators would encode bytes as %s", where, name)
		}
	}
}

// Swagger UI fills in every parameter that has an example or a default.
func TestOpenAPI_prefilledSubmitsAreAccepted(t *testing.T) {
	s, operations := startNode(t), apiOperations(t)
	for _, route := range []string{
		"PUT /enqueue", "POST /v1/jobs", "POST /v1/jobs/batch",
		"POST /v1/kinds/{kind}/jobs", "POST /v1/kinds/{kind}/run", "PUT /v1/run/{kind}",
	} {
		method, path, _ := strings.Cut(strings.Replace(route, "{kind}", "mp3", 1), " ")
		op := operations[route]
		query, header := url.Values{}, http.Header{}
		for _, ref := range op.Parameters {
			p, schema := ref.Value, ref.Value.Schema.Value
			switch value := cmp.Or(p.Example, schema.Example, cmp.Or(schema.Examples...), schema.Default); {
			case value == nil:
			case p.Name == "wait":
				query.Set(p.Name, "0") // no worker runs the job
			case p.In == "header":
				header.Set(p.Name, fmt.Sprint(value))
			default:
				query.Set(p.Name, fmt.Sprint(value))
			}
		}
		body := "a file"
		for name, content := range op.RequestBody.Value.Content {
			if content.Example != nil {
				text, err := json.Marshal(content.Example)
				jobstest.Check(t, err)
				body = string(text)
				header.Set("Content-Type", name)
			}
		}
		r := newRequest(t.Context(), t, method, s.URL+path+"?"+query.Encode(), strings.NewReader(body))
		r.Header = header
		resp, err := http.DefaultClient.Do(r)
		jobstest.Check(t, err)
		resp.Body.Close()
		if resp.StatusCode/100 == 4 {
			t.Errorf("%s %s: %s", method, r.URL, resp.Status)
		}
	}
}
