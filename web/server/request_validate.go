package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"

	"github.com/go-playground/validator/v10"

	"workmanager/jobs"
)

// sharedValidator returns the shared validator, safe for concurrent use.
var sharedValidator = sync.OnceValue(newValidator)

func newValidator() *validator.Validate {
	v := validator.New(validator.WithRequiredStructEnabled())
	v.RegisterTagNameFunc(func(f reflect.StructField) string {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if name == "-" {
			return ""
		}
		return name
	})
	return v
}

// validateStruct validates the struct v against its validate tags, and returns an *Error that lists every invalid
// field. The parameter "in" is the location of the fields: "query" or "body".
func validateStruct(in string, v any) error {
	err := sharedValidator().Struct(v)
	if err == nil {
		return nil
	}
	wrong, ok := errors.AsType[validator.ValidationErrors](err)
	if !ok {
		return fmt.Errorf("check the shape of a %T: %w", v, err)
	}
	var p problems
	for _, fe := range wrong {
		kind, msg := describeFieldError(fe)
		p.list = append(p.list, jobs.Problem{Loc: []string{in, fe.Field()}, Msg: msg, Type: kind})
	}
	return p.err()
}

// describeFieldError describes the error of a field, for each rule and type that the tags use. The text includes
// the invalid value or length.
func describeFieldError(fe validator.FieldError) (kind, msg string) {
	value := fe.Value()
	switch fe.Tag() {
	case "required":
		return "value_error.missing", "field required"
	case "oneof":
		return "value_error.const", fmt.Sprintf("%q is not one of %s", jobs.Clip(fmt.Sprint(value)), strings.Join(strings.Fields(fe.Param()), ", "))
	case "min", "gte", "max", "lte":
		least := fe.Tag() == "min" || fe.Tag() == "gte"
		switch fe.Kind() {
		case reflect.String:
			n := len([]rune(fmt.Sprint(value)))
			if least {
				return "value_error.length", fmt.Sprintf("has %d characters, at least %s are needed", n, fe.Param())
			}
			return "value_error.length", fmt.Sprintf("has %d characters, at most %s are allowed", n, fe.Param())
		case reflect.Slice, reflect.Array, reflect.Map:
			n := reflect.ValueOf(value).Len()
			if least {
				return "value_error.length", fmt.Sprintf("has %d items, at least %s are needed", n, fe.Param())
			}
			return "value_error.length", fmt.Sprintf("has %d items, at most %s are allowed", n, fe.Param())
		default: // signed, unsigned and floating-point numbers
			if least {
				return "value_error.number", fmt.Sprintf("%v is less than %s", value, fe.Param())
			}
			return "value_error.number", fmt.Sprintf("%v is more than %s", value, fe.Param())
		}
	}
	return "value_error." + fe.Tag(), fmt.Sprintf("violates the rule %s=%s", fe.Tag(), fe.Param())
}

// decodeField reads a JSON value into v. Errors mention no Go types.
func decodeField(in, name string, raw []byte, v any) error {
	if err := checkItems(name, raw, v); err != nil {
		return err
	}

	err := decodeWithWholeNumbers(raw, func(text []byte) error { return json.Unmarshal(text, v) })
	if err == nil {
		return nil
	}

	if te, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		kind, want := describeType(te.Type)
		got := te.Value
		if lit, ok := strings.CutPrefix(got, "number "); ok {
			got = jobs.Clip(lit)
		} else {
			got = "a JSON " + got
		}
		return jobs.Invalid(in, name, kind, "%s is not %s", got, want)
	}
	return jobs.Invalid(in, name, "value_error.json", "is not JSON")
}

const wholeInRange = "a whole number within the allowed range"

// describeType returns, for a JSON value that does not fit t, the error's type and a description of what was expected.
func describeType(t reflect.Type) (kind, want string) {
	switch t.Kind() {
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		return "type_error.integer", wholeInRange
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		return "type_error.integer", fmt.Sprintf("a whole number from 1 to %d (2^53)", uint64(jobs.MaxIterations))
	case reflect.Float32, reflect.Float64:
		return "type_error.float", "a number"
	case reflect.String:
		return "type_error.str", "a string"
	case reflect.Bool:
		return "type_error.bool", "true or false"
	case reflect.Slice, reflect.Array:
		return "type_error.list", "a list"
	}
	return "type_error.dict", "an object"
}
