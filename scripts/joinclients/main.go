// Joinclients generates web/clients/workmanager.py and workmanager.mjs from the modules in web/clients/source.
// Run it in the root of the repository, or through "go generate ./web".
//
// A module consists of a header (a docstring or comment that describes its job), imports and a body. The generated
// file has the header of the entry module, the external imports of all modules, and their bodies. All bodies
// then share one scope, so joinclients rejects whatever would change its meaning there, such as a name
// that two modules define. It matches lines and relies on the usual formatting; the linters check the rest.
package main

import (
	"log"
	"os"
	"path/filepath"
)

const clientsDir = "web/clients"

func main() {
	log.SetFlags(0)
	for _, lang := range []language{python, javaScript} {
		text, err := lang.join(os.DirFS("."))
		if err != nil {
			log.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(clientsDir, lang.output), []byte(text), 0o644); err != nil {
			log.Fatal(err)
		}
	}
}
