package server_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
)

// bodyTypes lists the media types of a body, each with a link to its fields.
func bodyTypes(content openapi3.Content) string {
	var out []string
	for _, name := range slices.Sorted(maps.Keys(content)) {
		text := "`" + name + "`"
		if s := content[name].Schema; s != nil && (s.Ref != "" || s.Value.Items != nil) {
			text = schemaType(s) + " as " + text
		}
		out = append(out, text)
	}
	return strings.Join(out, ", ")
}

// inlineFields describes a body whose schema has no name to link to.
func inlineFields(content openapi3.Content) string {
	for _, name := range slices.Sorted(maps.Keys(content)) {
		if s := content[name].Schema; s != nil && s.Ref == "" && len(s.Value.Properties) > 0 {
			return fieldTable(s.Value)
		}
	}
	return ""
}

// bodyExample returns the document's example of a JSON body, if it has one.
func bodyExample(t *testing.T, content openapi3.Content) string {
	t.Helper()
	for _, name := range slices.Sorted(maps.Keys(content)) {
		if example := content[name].Example; example != nil && strings.HasSuffix(name, "json") {
			text, err := json.Marshal(example)
			if err != nil {
				t.Fatal(err)
			}
			return fmt.Sprintf("\n```json\n%s\n```\n", text)
		}
	}
	return ""
}

func fieldTable(s *openapi3.Schema) string {
	return "\n| field | type | meaning |\n|---|---|---|\n" + fieldRows("", s)
}

// fieldRows returns a row per field, including the fields of anonymous nested objects.
func fieldRows(prefix string, s *openapi3.Schema) string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(s.Properties)) {
		f, optional, meaning := s.Properties[name], "?", ""
		if slices.Contains(s.Required, name) {
			optional = ""
		}
		if f.Ref == "" || len(f.Value.Properties) == 0 {
			meaning = oneRow(f.Value.Description + strings.TrimSuffix(bounds(f.Value), " (from 0)"))
		}
		fmt.Fprintf(&b, "| `%s%s`%s | %s | %s |\n", prefix, name, optional, schemaType(f), meaning)
		if f.Value.Items != nil {
			f, name = f.Value.Items, name+"[]"
		}
		if f.Ref == "" {
			b.WriteString(fieldRows(prefix+name+".", f.Value))
		}
	}
	return b.String()
}

func schemaType(s *openapi3.SchemaRef) string {
	switch v := s.Value; {
	case s.Ref != "" && len(v.Properties) > 0:
		return fmt.Sprintf("[%s](#%s-object)", path.Base(s.Ref), strings.ToLower(path.Base(s.Ref)))
	case len(v.AnyOf) > 0, len(v.OneOf) > 0 && v.Type == nil:
		var types []string
		for _, alternative := range slices.Concat(v.AnyOf, v.OneOf) {
			types = append(types, schemaType(alternative))
		}
		return strings.Join(types, " or ")
	case v.Items != nil:
		return "array of " + schemaType(v.Items)
	case v.AdditionalProperties.Schema != nil:
		return "map of " + schemaType(v.AdditionalProperties.Schema)
	case v.Format == "date-time":
		return "time"
	default:
		return strings.Join(v.Type.Slice(), " or ")
	}
}
