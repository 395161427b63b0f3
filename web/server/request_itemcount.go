package server

import (
	"bytes"
	"cmp"
	"math"
	"reflect"
	"strconv"
	"strings"
	"sync"

	"workmanager/jobs"
	"workmanager/web/server/admission"
)

// An item as short as {} can take a hundred times as much memory once decoded. So the items of arrays and
// objects are counted before they are decoded.

// maxItems bounds an array or object whose field has no "validate" tag with a maximum. No valid request
// has more items.
const maxItems = 1 << 15

// checkItems returns an error if an array or object in the JSON text has more items than its field in v
// allows. name is what errors call the top-level value. Syntax errors are left to the decoder.
func checkItems(name string, text []byte, v any) error {
	if len(text) <= admission.FreeBytes/8 { // a text this short has at most 700 items, which are cheap to decode
		return nil
	}

	type container struct {
		name   []byte
		commas int
	}
	limits := itemLimitsOf(reflect.TypeOf(v))
	open := make([]container, 0, 8)
	lastString := []byte(name)

	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '"':
			end := stringEnd(text, i+1)
			lastString = text[i+1 : end]
			i = end
		case '[', '{':
			if len(open) == maxJSONDepth {
				return nil
			}
			open = append(open, container{name: lastString})
			lastString = nil
		case ',':
			if len(open) > 0 {
				open[len(open)-1].commas++
			}
			lastString = nil
		case ']', '}':
			if len(open) == 0 {
				return nil
			}
			c := open[len(open)-1]
			if limit := cmp.Or(limits[string(c.name)], maxItems); c.commas >= limit {
				return jobs.Invalid("body", jobs.Clip(string(c.name)), "value_error.length", "has %d items, at most %d are allowed", c.commas+1, limit)
			}
			open = open[:len(open)-1]
		}
	}

	return nil
}

// maxJSONDepth is the nesting beyond which encoding/json rejects a text without decoding any of it.
const maxJSONDepth = 10_000

// stringEnd returns the index of the quote that ends the string whose contents begin at start, or len(text).
func stringEnd(text []byte, start int) int {
	for i := start; ; i++ {
		n := bytes.IndexByte(text[i:], '"')
		if n < 0 {
			return len(text)
		}
		i += n
		backslashes := i - start - len(bytes.TrimRight(text[start:i], `\`))
		if backslashes%2 == 0 {
			return i
		}
	}
}

// itemLimits caches the results of itemLimitsOf by type.
var itemLimits sync.Map

// itemLimitsOf returns the maximum length of each slice in t, by JSON name.
func itemLimitsOf(t reflect.Type) map[string]int {
	if cached, ok := itemLimits.Load(t); ok {
		return cached.(map[string]int)
	}
	limits := map[string]int{}
	addItemLimits(limits, t)
	itemLimits.Store(t, limits)
	return limits
}

func addItemLimits(limits map[string]int, t reflect.Type) {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return
	}

	for f := range t.Fields() {
		if !f.IsExported() {
			continue
		}
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Type == reflect.TypeFor[[]byte]() || f.Type == reflect.TypeFor[*[]byte]() {
			limits[name] = math.MaxInt // no limit: decoded bytes take less memory than their JSON text
			continue
		}

		rule, _, _ := strings.Cut(f.Tag.Get("validate"), ",")
		if limit, err := strconv.Atoi(strings.TrimPrefix(rule, "max=")); err == nil && f.Type.Kind() == reflect.Slice {
			limits[name] = limit
		}
		addItemLimits(limits, f.Type)
	}
}
