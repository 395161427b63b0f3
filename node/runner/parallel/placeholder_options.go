package parallel

import "errors"

// placeholderOptions describes the placeholders of a command.
type placeholderOptions struct {
	markers map[string]string // maps "{}", "{.}" and so on to the text that -I or a similar option puts in its place
	plus    bool

	replacementTags []replacementTag // in order of precedence
	parens          string           // --parens: the delimiters of a Perl expression, in place of "{==}"
	filters         []string
}

// marker returns the setter of an option, such as -I, that renames a standard placeholder.
func marker(standard string) func(*Options, string) error {
	return text(func(o *Options, v string) {
		if v == "" {
			return
		}
		if o.markers == nil {
			o.markers = map[string]string{}
		}
		o.markers[standard] = v
	})
}

var placeholderOptionTable = []option{
	{"I", "TEXT", "TEXT stands for the value instead of {}", marker("{}")},
	{"i replace", "[TEXT]", "", marker("{}")},
	{"extensionreplace er", "TEXT", "", marker("{.}")},
	{"basenamereplace bnr", "TEXT", "", marker("{/}")},
	{"dirnamereplace dnr", "TEXT", "", marker("{//}")},
	{"basenameextensionreplace bner", "TEXT", "", marker("{/.}")},
	{"seqreplace", "TEXT", "", marker("{#}")},
	{"slotreplace", "TEXT", "", marker("{%}")},
	{"plus", "", "more placeholders, such as {..}, {+.}, {##} and {%suffix}", flag(func(o *Options) { o.plus = true })},
	{"rpl", "'TAG CODE'", "TAG stands for the Perl expression {= CODE =}", (*Options).addReplacementTag},
	{"parens", "TEXT", "", func(o *Options, v string) error {
		o.parens = v
		if v == "" || len(v)%2 != 0 {
			return errors.New("want two halves of equal length, as in {==}")
		}
		return nil
	}},
	{"filter", "CODE", "run only the jobs for which the Perl code is true, as in '{1} < {2}'", text(func(o *Options, v string) { o.filters = append(o.filters, v) })},
}
