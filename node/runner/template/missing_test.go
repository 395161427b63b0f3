package template

import (
	"math/rand/v2"
	"os/exec"
	"strings"
	"testing"
)

var cities = &Columns{FirstRow: []string{"person", "city", "it's"}, HasHeader: true}

func TestColumns_missingInArguments(t *testing.T) {
	for command, want := range map[string]string{
		"prog {name} {city}":              "{name}",
		"prog {name}":                     "{name}",
		"prog {city} {name/.}.txt":        "{name/.}",
		"prog {city} --who={name}":        "{name}",
		"prog {city} http://h/?a&b={ort}": "{ort}",
		"prog {city} {2} {größe}":         "{größe}",
		"prog {} {name}":                  "{name}",
		"prog {person} {CITY.}":           "",
		"prog {city} in/{name}":           "",
		"prog {city}{name}":               "",
		"prog {city} ${name} a=${name}":   "",
		"prog {city} {a,b} {{.Name}} {":   "",
		"prog {1} {name}":                 "",
		"curl -w %{http_code} {city}":     "",
		`grep -P \p{L} {city}`:            "",
		"git rev-parse @{u} {city}":       "",

		"awk {print} {city}":                 "",
		"timeout 5 /bin/gawk {print} {city}": "",
		"awk -F , -v a={city} {print} f":     "",
		"awk -F, {print} {name}":             "{name}",
		"awk -v a={name} {print} {city}":     "{name}",
		"awk -f prog.awk {name}":             "{name}",
		"jq {title} {city}":                  "",
		"jq -r --arg a {city} .b={title} f":  "",
		"jq --arg a {name} {title} {city}":   "{name}",
		"jq . {name}":                        "{name}",
		"sed /x/{p} {city}":                  "",
		"sed -n -e {p} -e {q} {city}":        "",
		"sed -e {p} {name}":                  "{name}",
		"sed {city} -e":                      "",
	} {
		if got := cities.Missing(strings.Fields(command), nil); got != want {
			t.Errorf("%s: got %q, want %q", command, got, want)
		}
	}
}

func TestColumns_missingInScripts(t *testing.T) {
	for script, want := range map[string]string{
		"prog {name} {city}":                      "{name}",
		"{name} {city}":                           "{name}",
		"prog {city} >{name}.txt":                 "{name}",
		"prog {city}|cat {name}":                  "{name}",
		"who={name} prog {city}":                  "{name}",
		"prog --who={name} {city}":                "{name}",
		"prog {it's} {name}":                      "{name}",
		`prog "$(cat {name})" {city}`:             "{name}",
		"# it's\nprog \\\n{name} {city}":          "{name}",
		"awk '{print}' {city} | jq . {name}":      "{name}",
		"jq <{name} {title}":                      "{name}",
		"awk '{print}' {city}":                    "",
		`jq "{title}" {city}`:                     "",
		"cat {city} | jq {title}":                 "",
		"sed '/x/{p}' {city}":                     "",
		"curl -w %{http_code} {city}":             "",
		`prog '{name}' "a={name}" \{name} {city}`: "",
		"prog ${name} ${a:={name}} {city}":        "",
		"prog {city} # {name}":                    "",
		"prog {city} <<END\n{name} a={name}\nEND": "",
		"{ prog {city}; }":                        "",
		"prog {1} {name}":                         "",
	} {
		if got := cities.Missing([]string{"sh", "-c", script}, nil); got != want {
			t.Errorf("%s: got %q, want %q", script, got, want)
		}
	}
}

func TestColumns_missingInOtherPlaces(t *testing.T) {
	if got := cities.Missing([]string{"sh", "-c", `prog "$1" {city}`, "sh", "{name}"}, nil); got != "{name}" {
		t.Errorf("an argument of a script: got %q", got)
	}
	if got := cities.Missing([]string{"awk"}, []string{"{name}/{city}.txt"}); got != "{name}" {
		t.Errorf("a pattern: got %q", got)
	}
	for _, c := range []*Columns{nil, {}} {
		if got := c.Missing([]string{"prog", "{name}"}, nil); got != "" {
			t.Errorf("without a first row: got %q", got)
		}
	}
}

// A real shell decides where a word begins and what is quoted. It gets the script with a brace expansion in place of {name},
// which it expands only outside quotes.
func TestColumns_missingAgreesWithTheShell(t *testing.T) {
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("needs bash")
	}
	rng := rand.New(rand.NewPCG(6, 0))
	pick := func(from ...string) string { return from[rng.IntN(len(from))] }
	noise := func() (text string) {
		for range rng.IntN(4) {
			text += pick(" ", " ", "a", "=", "-x", "%", "/", `'a "b'`, `"it's ="`, `\'`, `\ `, "''", `"$v"`, "${v}", "{city}", "$(echo ')')", "; words ", " && words ")
		}
		return text
	}

	const count = 2000
	var scripts []string
	var probes strings.Builder
	probes.WriteString(`v=v; words() { for w; do printf '<%s>' "$w"; done; }` + "\n")
	for range count {
		quote := pick("", "", "", "'", `"`)
		inner := pick("", "", "a", "=", " ")
		script := "words {city} " + noise() + quote + inner + "{name}" + quote + noise()
		if strings.Contains(script, "''{name}") { // the output does not show the empty quotes
			continue
		}
		scripts = append(scripts, script)
		probes.WriteString(strings.NewReplacer("{name}", "{@1,@2}", "{city}", "c", `"it's ="`, `"it's "`).Replace(script) + "; echo\n")
	}

	cmd := exec.Command("bash")
	cmd.Stdin = strings.NewReader(probes.String())
	out, err := cmd.Output()
	printed := strings.Split(strings.TrimSuffix(string(out), "\n"), "\n")
	if err != nil || len(printed) != len(scripts) {
		t.Fatalf("got %d lines for %d scripts: %v", len(printed), len(scripts), err)
	}

	refused := 0
	for i, script := range scripts {
		want := strings.Contains(printed[i], "<@1") || strings.Contains(printed[i], "=@1")
		if got := cities.Missing([]string{"bash", "-c", script}, nil) != ""; got != want {
			t.Errorf("%s: refused: %t, but the shell has %s", script, got, printed[i])
		}
		if want {
			refused++
		}
	}
	if refused < count/10 || refused > count*9/10 {
		t.Errorf("%d of %d scripts are refused, which tests little", refused, len(scripts))
	}
}

// Any text, even a broken script, is parsed without a panic. Nothing is missing once the table has the column.
func TestColumns_missingIsAnUnknownName(t *testing.T) {
	rng := rand.New(rand.NewPCG(6, 1))
	tokens := []string{"{name}", "{name}", "{city}", " ", " ", "\n", "=", "{", "}", "'", `"`, `\`, "$", "$(", ")", "`", "#", "<<", "<", "|", "awk", "-e", "case ", "a"}
	renamed := &Columns{FirstRow: []string{"name", "city"}, HasHeader: true}
	for range 5000 {
		var text string
		for range rng.IntN(12) {
			text += tokens[rng.IntN(len(tokens))]
		}
		for _, command := range [][]string{strings.Split(text, " "), {"sh", "-c", text}} {
			if got := cities.Missing(command, nil); got != "" && (cities.Unknown(command) == "" || !strings.Contains(text, got)) {
				t.Errorf("%q: %s is missing, but not unknown", command, got)
			}
			if got := renamed.Missing(command, nil); got == "{name}" {
				t.Errorf("%q: a column of the table is missing", command)
			}
		}
	}
}
