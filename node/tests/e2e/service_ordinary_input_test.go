//go:build linux

package e2e

import (
	"cmp"
	binaryenc "encoding/binary"
	"encoding/json"
	"fmt"
	"net"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/client"
)

// ordinaryInput is the settings of one submit, as people save them. An empty field gets a plain value.
type ordinaryInput struct {
	Nodes []string `json:"nodes"` // a single element is passed as a string
	Token string   `json:"token"`
	CA    string   `json:"ca"`
	Delay float64  `json:"delay"` // in seconds

	name      string
	wantError string // part of the error; "" if the job must be stored
}

// These programs submit a job for each ordinaryInput in a file, and print a JSON list with each error or "".
var ordinaryInputPrograms = map[string]string{
	".py": `import json, sys, workmanager
errors = []
for c in json.load(open(sys.argv[1], encoding="utf-8")):
    try:
        nodes = c["nodes"] if len(c["nodes"]) > 1 else c["nodes"][0]
        with workmanager.Client(nodes, token=c["token"], ca=c["ca"], retry_for=5) as queue:
            queue.submit("k", "input", delay=c["delay"])
        errors.append("")
    except Exception as error:
        errors.append(repr(error))
print(json.dumps(errors))
`,
	".mjs": `import { readFileSync } from "node:fs";
import { Client } from "./workmanager.mjs";
const errors = [];
for (const { nodes, token, ca, delay } of JSON.parse(readFileSync(process.argv[2], "utf8"))) {
  try {
    const queue = new Client({ nodes: nodes.length > 1 ? nodes : nodes[0], token, ca, retryFor: 5 });
    await queue.submit("k", "input", { delay });
    errors.push("");
  } catch (error) {
    errors.push(String(error));
  }
}
console.log(JSON.stringify(errors));
`,
}

func encodeUTF16(text string, order binaryenc.AppendByteOrder) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

// ordinaryInputs starts a node with TLS and tokens, and returns the inputs for it.
func ordinaryInputs(t *testing.T) []ordinaryInput {
	keys := filepath.Join(t.TempDir(), "keys")
	token := harness.InitKeys(t, keys).Tokens["client"]
	ca := filepath.Join(keys, "ca.crt")
	addr := jobstest.ReserveAddr(t)
	p := harness.Launch(t, "node", harness.Binary, "node", "--keys", filepath.Join(keys, "a"), "--listen", addr, "--gossip", "", "--data-dir", t.TempDir(), "--workers", "0")
	n := &harness.Node{Process: p, Addr: addr, HTTP: harness.TLSClient(t, keys)}
	harness.Poll(t, harness.UpTimeout, "the node serves", func() string { return n.Answers("", "GET", "/readyz", 200) })
	base := "https://" + addr

	inputs := []ordinaryInput{
		{name: "plain"},
		{name: "negative delay", Delay: -5},
		{name: "token with white space", Token: " " + token + "\r\n"},
		{name: "token with a BOM", Token: "\uFEFF" + token},
		{name: "token file with white space around its name", Token: " @" + inputFile(t, "token", token) + "\n"},
		{name: "empty token file", Token: "@" + inputFile(t, "token", "\r\n"), wantError: "token"},
		{name: "quoted token", Token: `"` + token + `"`},
		{name: "quoted CA", CA: `'` + ca + `'`},
		{name: "CA with text around it", CA: inputFile(t, "ca.crt", "subject=CN = Büro\n"+harness.ReadText(t, ca)+"\nvalid for ten years\n")},
	}
	crlf := func(text string) string { return strings.ReplaceAll(text, "\n", "\r\n") }
	for name, encode := range map[string]func(string) string{
		"CRLF":        crlf,
		"a UTF-8 BOM": func(text string) string { return "\uFEFF" + text },
		"UTF-16LE":    func(text string) string { return encodeUTF16("\uFEFF"+crlf(text), binaryenc.LittleEndian) },
		"UTF-16BE":    func(text string) string { return encodeUTF16("\uFEFF"+text, binaryenc.BigEndian) },
	} {
		inputs = append(inputs,
			ordinaryInput{name: "token file with " + name, Token: "@" + inputFile(t, "token", encode(token+"\n"))},
			ordinaryInput{name: "CA with " + name, CA: inputFile(t, "ca.crt", encode(harness.ReadText(t, ca)))})
	}
	lists := [][]string{
		{addr}, {base + "/"}, {"HTTPS://" + addr}, {"https://ann:secret@" + addr}, {" " + base + "\r\n"},
		{base + ","}, {base + ", " + addr}, {base + " " + base}, {base + "\n" + base + "\n"},
		{base + "," + base, " " + addr}, {base, ""}, {`"` + base + "," + base + `"`},
	}
	if listener, err := net.Listen("tcp", "[::1]:0"); err == nil { // the node's certificate has no IPv6 address
		proxy := httptest.NewUnstartedServer(&httputil.ReverseProxy{
			Transport: n.HTTP.Transport,
			Rewrite:   func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "https", Host: addr}) },
		})
		proxy.Listener.Close()
		proxy.Listener = listener
		proxy.Start()
		t.Cleanup(proxy.Close)
		lists = append(lists, []string{proxy.URL})
	}
	for _, nodes := range lists {
		inputs = append(inputs, ordinaryInput{name: fmt.Sprintf("nodes %q", nodes), Nodes: nodes})
	}
	for i := range inputs {
		in := &inputs[i]
		in.Token = cmp.Or(in.Token, token)
		in.CA = cmp.Or(in.CA, ca)
		if in.Nodes == nil {
			in.Nodes = []string{base}
		}
	}
	return inputs
}

func (in ordinaryInput) check(t *testing.T, gotError string) {
	t.Helper()
	if (gotError == "") != (in.wantError == "") || !strings.Contains(gotError, in.wantError) {
		t.Errorf("%s: got the error %q, want %q", in.name, gotError, in.wantError)
	}
}

func TestClients_acceptTheSameOrdinaryInput(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	inputs := ordinaryInputs(t)
	t.Run("go", func(t *testing.T) {
		for _, in := range inputs {
			c := &client.Client{URLs: in.Nodes, Token: in.Token, CAFile: in.CA}
			gotError := ""
			if _, err := c.Submit(t.Context(), client.Task{Kind: "k", Delay: time.Duration(in.Delay) * time.Second}); err != nil {
				gotError = err.Error()
			}
			c.Close()
			in.check(t, gotError)
		}
	})
	t.Run("command line", func(t *testing.T) {
		file := inputFile(t, "input", "input")
		for _, in := range inputs {
			p := harness.Launch(t, in.name, "env", "WORKMANAGER_NODE="+strings.Join(in.Nodes, ","), "WORKMANAGER_TOKEN="+in.Token, "WORKMANAGER_CA="+in.CA,
				harness.Binary, "enqueue", "--kind", "k", "--delay", fmt.Sprint(in.Delay), file)
			gotError := ""
			if code := p.Wait(harness.DownTimeout); code != 0 {
				gotError = fmt.Sprintf("exit code %d: %s", code, p.Log.String())
			}
			in.check(t, gotError)
		}
	})
	text, err := json.Marshal(inputs)
	if err != nil {
		t.Fatal(err)
	}
	for extension, program := range ordinaryInputPrograms {
		t.Run(interpreters[extension], func(t *testing.T) {
			harness.Need(t, false, interpreters[extension])
			path := inputFile(t, "submit"+extension, program)
			harness.WriteText(t, filepath.Join(filepath.Dir(path), "workmanager"+extension), harness.ReadText(t, jobstest.Path("web/clients/workmanager"+extension)))
			p := harness.Launch(t, "client", interpreters[extension], path, inputFile(t, "inputs.json", string(text)))
			code := p.Wait(4 * harness.DownTimeout)
			var gotErrors []string
			if err := json.Unmarshal([]byte(p.Out.String()), &gotErrors); code != 0 || err != nil || len(gotErrors) != len(inputs) {
				t.Fatalf("exit code %d, %v: %s", code, err, p.Out.String())
			}
			for i, in := range inputs {
				in.check(t, gotErrors[i])
			}
		})
	}
}
