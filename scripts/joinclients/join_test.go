package main

import (
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func TestJoin_committedFilesAreCurrent(t *testing.T) {
	root := os.DirFS("../..")
	for _, lang := range []language{python, javaScript} {
		want, err := lang.join(root)
		if err != nil {
			t.Fatal(err)
		}
		file := path.Join(clientsDir, lang.output)
		got, err := fs.ReadFile(root, file)
		if err != nil {
			t.Fatal(err)
		}
		if string(got) != want {
			t.Errorf("%s is out of date: edit only %s, and run go generate ./web", file, lang.dir)
		}
	}
}

func TestJoin_pythonModulesImportNoLaterOne(t *testing.T) {
	modules, err := python.load(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}

	for n, m := range modules {
		for _, i := range m.imports {
			if i.isRelative() && slices.Contains(python.modules[n:], i.from[1:]) {
				t.Errorf("%s: importing %s from a later module may close a circle", m.position(i.line), i.name)
			}
		}
	}
}

// joinTexts joins the modules a, b and entry. A fourth text becomes the unlisted file c.
func joinTexts(lang language, texts ...string) (string, error) {
	lang.dir, lang.modules = "src", []string{"a", "b", "entry"}
	fsys := fstest.MapFS{}
	for n, name := range []string{"a", "b", "entry", "c"}[:len(texts)] {
		fsys["src/"+name+path.Ext(lang.output)] = &fstest.MapFile{Data: []byte(texts[n])}
	}
	return lang.join(fsys)
}

func TestJoin_mergesImportsAndKeepsPublicExports(t *testing.T) {
	for _, c := range []struct {
		lang              language
		a, b, entry, want string
	}{{
		lang: python,
		a: `"""A."""

from __future__ import annotations

import os.path
from typing import TYPE_CHECKING, cast

if TYPE_CHECKING:
    import asyncio  # slow

    from .b import B

X = 1
`,
		b: `"""B."""

import os
from typing import (
    Any,
    cast,
)

from .a import X

class B:
    import json
`,
		entry: `"""Entry."""

from .b import B

__all__ = ["B"]
`,
		want: `# Code generated from src by "go generate ./web". DO NOT EDIT.

"""Entry."""

from __future__ import annotations

import os
import os.path
from typing import Any, TYPE_CHECKING, cast

if TYPE_CHECKING:
    import asyncio  # slow


# ---- src/a.py
# A.

X = 1


# ---- src/b.py
# B.

class B:
    import json


# ---- src/entry.py

__all__ = ["B"]
`,
	}, {
		lang: javaScript,
		a: `// A.

import { setTimeout as timer } from "node:timers/promises";

/** @import { B } from "./b.mjs" */

export const X = 1;
export {};
`,
		b: `// B.

import http from "node:http";
import { setImmediate, setTimeout as timer } from "node:timers/promises";

import {
  X,
} from "./a.mjs";

export class B {}
`,
		entry: `/** Entry. */

export { B } from "./b.mjs";

export const VERSION = "1";
`,
		want: `// Code generated from src by "go generate ./web". DO NOT EDIT.

/** Entry. */

import http from "node:http";
import { setImmediate, setTimeout as timer } from "node:timers/promises";

// ---- src/a.mjs
// A.

const X = 1;

// ---- src/b.mjs
// B.

export class B {}

// ---- src/entry.mjs

export const VERSION = "1";
`,
	}} {
		got, err := joinTexts(c.lang, c.a, c.b, c.entry)
		if err != nil || got != c.want {
			t.Errorf("%s: got error %v and\n%s\nwant\n%s", c.lang.output, err, got, c.want)
		}
	}
}

func TestJoin_rejectsWhatOneScopeWouldBreak(t *testing.T) {
	for _, c := range []struct {
		lang       language
		a, b, want string
	}{
		{python, "def f(): ...", "f: int = 1", "b.py:2: f is already defined at src/a.py:2"},
		{python, "import json", "class json: ...", "b.py:2: json is already defined"},
		{python, "import time", "from datetime import time", "b.py:2: time is already defined"},
		{python, "x = 1", "from .a import x as y", "b.py:2: cannot import x under the alias y"},
		{python, "x = 1", "from .a import *", `b.py:2: cannot import "*"`},
		{python, "x = 1", "from . import a", "b.py:2: a relative import must list names"},
		{python, "x = 1", "def f():\n    from .a import x", "b.py:3: move this import"},
		{python, "x = 1\nimport os", "", "a.py:3: move this import"},
		{python, "from .b import x", "x = 1", "a.py:2: b is a later module"},
		{python, "x = 1", "from .a import x\ndef f():\n    global x", "b.py:4: cannot rebind the imported name x"},
		{javaScript, "let f;", "export async function f() {}", "b.mjs:2: f is already defined at src/a.mjs:2"},
		{javaScript, "/** @typedef {{a: {}}} T A type. */", "/**\n * @typedef {object} T\n */", "b.mjs:3: T is already defined"},
		{javaScript, `import x from "node:http";`, `import x from "node:https";`, "b.mjs:2: x is already defined"},
		{javaScript, "", `import { x as y } from "./a.mjs";`, "b.mjs:2: cannot import x under the alias y"},
		{javaScript, "", `import * as a from "./a.mjs";`, "b.mjs:2: unsupported import"},
		{javaScript, "", `import a from "./a.mjs";`, "b.mjs:2: a relative import must list names"},
		{javaScript, "", `/** @type {import("./a.mjs").T} */`, "b.mjs:2: move this import"},
		{javaScript, `import { x } from "./b.mjs";`, "", "a.mjs:2: b is a later module"},
	} {
		header := "// Doc.\n"
		if c.lang.output == python.output {
			header = `"""Doc."""` + "\n"
		}
		_, err := joinTexts(c.lang, header+c.a, header+c.b, header)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q and %q: got error %v, want %q", c.a, c.b, err, c.want)
		}
	}
}

func TestJoin_rejectsUnlistedOrUndescribedModules(t *testing.T) {
	const doc = "// Doc.\n"
	for want, texts := range map[string][]string{
		"c.mjs: not among the modules": {doc, doc, doc, doc},
		"b.mjs:1: missing docstring":   {doc, "let x;\n", doc},
	} {
		if _, err := joinTexts(javaScript, texts...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want %q", err, want)
		}
	}
}
