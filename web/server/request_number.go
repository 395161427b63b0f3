package server

import (
	"encoding/json"
	"errors"
	"strconv"
	"strings"

	"workmanager/jobs/lib/lazyregexp"
)

// Many languages print a whole number as 1000.0 or 1e+06. Every route accepts these spellings in place
// of an integer.

var (
	decimalNumber = lazyregexp.New(`^([+-]?)([0-9]+)(?:\.([0-9]+))?(?:[eE]([+-]?[0-9]{1,3}))?$`)
	// groupedNumber matches 1.000, which means one thousand in many countries.
	groupedNumber = lazyregexp.New(`^[+-]?[1-9][0-9]{0,2}\.000$`)
	// jsonLiteral matches a JSON string or number.
	jsonLiteral = lazyregexp.New(`"(?:[^"\\]|\\.)*"|-?[0-9][0-9.eE+-]*`)
)

// maxIntegerDigits bounds the result of toIntegerText. No 64-bit integer is longer.
const maxIntegerDigits = 20

// toIntegerText rewrites a decimal number with a whole value as an integer. The digits are handled as
// text, since a float64 would round 9007199254740992.5 to a whole number.
func toIntegerText(s string) (string, bool) {
	m := decimalNumber.FindStringSubmatch(s)
	if m == nil {
		return "", false
	}
	sign, all := m[1], strings.TrimLeft(m[2]+m[3], "0")
	digits := strings.TrimRight(all, "0")
	if digits == "" {
		return "0", true
	}
	exponent, _ := strconv.Atoi(m[4]) // 0 if absent
	zeros := exponent - len(m[3]) + len(all) - len(digits)
	if zeros < 0 || len(digits)+zeros > maxIntegerDigits {
		return "", false
	}
	return sign + digits + strings.Repeat("0", zeros), true
}

// parseWholeNumber is like parseInteger, but also accepts a decimal number with a whole value.
func parseWholeNumber(s string) (int64, bool) {
	if n, ok := parseInteger(s); ok {
		return n, true
	}
	s = strings.Replace(strings.TrimSpace(s), " ", "+", 1) // a query turns 1e+06 into "1e 06"
	digits, ok := toIntegerText(s)
	if !ok || groupedNumber.MatchString(s) {
		return 0, false
	}
	return parseInteger(digits)
}

// decodeWithWholeNumbers calls decode with JSON text. If a number does not fit its field, decode is called again
// with all whole numbers written as integers.
func decodeWithWholeNumbers(text []byte, decode func([]byte) error) error {
	err := decode(text)
	if te, ok := errors.AsType[*json.UnmarshalTypeError](err); !ok || !strings.HasPrefix(te.Value, "number ") {
		return err
	}
	return decode(jsonLiteral.Compiled().ReplaceAllFunc(text, func(literal []byte) []byte {
		if literal[0] != '"' {
			if digits, ok := toIntegerText(string(literal)); ok {
				return []byte(digits)
			}
		}
		return literal
	}))
}
