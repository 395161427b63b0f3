package parallel

// placeholderOptions describes the placeholders of a command.
type placeholderOptions struct {
	markers map[string]string // replacements of "{}", "{.}" and so on
	plus    bool
}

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
}
