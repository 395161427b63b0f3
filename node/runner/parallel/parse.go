package parallel

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"workmanager/node/internal/shellwords"
)

// Parse parses the GNU parallel syntax of "workmanager parallel": the options of the configuration files, then of
// $PARALLEL, then args. A first pass over args finds the options that select the files.
func Parse(args []string) (*Options, error) {
	fromArgs := defaultOptions()
	if _, err := fromArgs.parseOptions(args); err != nil {
		return nil, err
	}
	presets, err := fromArgs.readPresets()
	if err != nil {
		return nil, err
	}

	o := defaultOptions()
	var words []string // the words after the options; a preset may supply the first words of the command
	for _, p := range presets {
		rest, err := o.parseOptions(p.words)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", p.origin, err)
		}
		words = append(words, rest...)
	}

	rest, err := o.parseOptions(args)
	if err != nil || o.Info != "" {
		return o, err
	}
	o.parseOperands(append(words, rest...))
	return o, o.validate()
}

// preset is a list of options from the environment or a file.
type preset struct {
	origin string
	words  []string
}

// readPresets returns the options to apply before the command line, lowest precedence first.
func (o *Options) readPresets() (presets []preset, _ error) {
	if o.plain {
		return nil, nil
	}

	home, _ := os.UserHomeDir() // without a home there are no files
	dirs := []string{filepath.Join(cmp.Or(os.Getenv("XDG_CONFIG_HOME"), filepath.Join(home, ".config")), "parallel"), filepath.Join(home, ".parallel"), os.Getenv("PARALLEL_HOME")}
	dirs = slices.DeleteFunc(slices.Compact(dirs), func(dir string) bool { return !filepath.IsAbs(dir) })

	paths := []string{"/etc/parallel/config"}
	for _, dir := range dirs {
		paths = append(paths, filepath.Join(dir, "config"))
	}
	if home != "" {
		paths = append(paths, filepath.Join(home, ".parallelrc"))
	}

	if len(o.profiles) > 0 {
		paths = nil
	}
	for _, name := range o.profiles {
		for _, dir := range slices.Backward(dirs) {
			if _, err := os.Stat(filepath.Join(dir, name)); err == nil && !strings.HasPrefix(name, "./") && !filepath.IsAbs(name) {
				name = filepath.Join(dir, name)
			}
		}
		paths = append(paths, name)
	}

	for _, path := range paths {
		content, err := os.ReadFile(path)
		if isMissingOrInaccessible(err) && len(o.profiles) == 0 {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("read the options: %w", err)
		}
		presets = append(presets, preset{path, splitWords(strings.TrimPrefix(string(content), "\uFEFF"))})
	}
	return append(presets, preset{"$PARALLEL", splitWords(os.Getenv("PARALLEL"))}), nil
}

// isMissingOrInaccessible reports whether err means that a file is missing, or that this user cannot get to it.
func isMissingOrInaccessible(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.ENOTDIR)
}

// splitWords splits text as a shell would, with quotes, backslashes and comments.
func splitWords(text string) []string {
	words, _ := shellwords.Config.Split(text) // an unterminated quote ends with the text
	return words
}

// parseOptions applies the options at the start of args, and returns the other arguments. Short
// options may be bundled, and a long one may be abbreviated.
func (o *Options) parseOptions(args []string) ([]string, error) {
	for len(args) > 0 && len(args[0]) > 1 && args[0][0] == '-' {
		arg := args[0]
		args = args[1:]
		if arg == "--" {
			break
		}

		var err error
		if long, isLong := strings.CutPrefix(arg, "--"); isLong {
			name, value, hasValue := strings.Cut(long, "=")
			if args, err = o.apply("--"+name, value, hasValue, args); err != nil {
				return nil, err
			}
			continue
		}

		for bundle := arg[1:]; bundle != ""; {
			name, value := "-"+bundle[:1], ""
			bundle = bundle[1:]
			if opt, _ := findOption(name); opt != nil && opt.value != "" {
				value, bundle = bundle, ""
			}
			if args, err = o.apply(name, value, value != "", args); err != nil {
				return nil, err
			}
		}
	}
	return args, nil
}

// apply sets one option, and returns the arguments after its value.
func (o *Options) apply(name, value string, hasValue bool, args []string) ([]string, error) {
	opt, err := findOption(name)
	switch {
	case err != nil:
		return nil, err
	case hasValue && opt.value == "":
		return nil, fmt.Errorf("%s takes no value", name)
	case hasValue || opt.value == "":
	case len(args) == 0 && !opt.isOptional():
		return nil, fmt.Errorf("%s needs a value: %s %s", name, name, opt.value)
	case len(args) == 0:
	case !opt.isOptional() || isOptionalValue(opt, args[0]):
		value, args = args[0], args[1:]
	}

	o.givenOptions = append(o.givenOptions, strings.Fields(opt.names)[0])
	err = opt.set(o, value)
	if _, isFormatted := errors.AsType[*formattedError](err); err != nil && !isFormatted {
		err = fmt.Errorf("invalid %s %q: %w", name, value, err)
	}
	return args, err
}

// isOptionalValue reports whether arg, which follows an option whose value is optional, is that value.
func isOptionalValue(opt *option, arg string) bool {
	if opt.value == "[N]" {
		_, err := strconv.Atoi(arg)
		return err == nil
	}
	return !strings.HasPrefix(arg, "-")
}

// parseOperands splits the words after the options into the command and the sources of inputs: values after
// argSep (":::") or files after argFileSep ("::::"). A "+" suffix links (pairs) a source with the previous source.
func (o *Options) parseOperands(words []string) {
	separator := ""
	separators := 0
	for _, word := range words {
		switch isLinked := strings.HasSuffix(separator, "+") && separator != o.argFileSep; {
		case word == o.argSep || word == o.argSep+"+":
			separator = word
			separators++
			o.sources = append(o.sources, source{isLinked: word != o.argSep})
		case word == o.argFileSep || word == o.argFileSep+"+":
			separator = word
			separators++
		case separator == "":
			o.command = append(o.command, word)
		case separator == o.argSep || separator == o.argSep+"+":
			last := &o.sources[len(o.sources)-1]
			last.values = append(last.values, word)
		default:
			o.sources = append(o.sources, source{path: word, isLinked: isLinked})
		}
	}

	if separators == 1 { // a lone ::: without values is not a source, so stdin may take its place
		o.sources = slices.DeleteFunc(o.sources, func(s source) bool { return s.path == "" && len(s.values) == 0 })
	}
}
