package server_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
)

// Guarantee: applications.
func TestGeneratedClient_submitsBothJobTypes(t *testing.T) {
	tier.Long(t)
	const tsc = "node_modules/.bin/tsc --strict --skipLibCheck --module nodenext --target esnext --types node "
	for _, c := range []struct {
		generator string
		npm       string   // the variable that locates its npm packages, if it has any
		program   string   // in testdata
		commands  []string // URL stands for the node's
	}{
		{"openapi-typescript", "WORKMANAGER_E2E_OPENAPI_TS", "generated-client.mts", []string{
			"node_modules/.bin/openapi-typescript openapi.json --output schema.ts",
			tsc + "main.mts",
			"node main.mjs URL",
		}},
		{"hey-api", "WORKMANAGER_E2E_HEYAPI", "hey-api.mts", []string{
			"node_modules/.bin/openapi-ts -i ./openapi.json -o api",
			tsc + "main.mts",
			"node main.mjs URL",
		}},
		{"oapi-codegen", "", "oapi-codegen.go", []string{
			"oapi-codegen -generate types,client -package main -o client.go openapi.json",
			"go mod init example",
			"go mod edit -require github.com/oapi-codegen/runtime@v1.10.1",
			"go run -mod=mod . URL",
		}},
	} {
		t.Run(c.generator, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			if c.npm != "" {
				linkNodeModules(t, c.npm, dir)
			} else if _, err := exec.LookPath(c.generator); err != nil {
				t.Skipf("install %s with .ci/install", c.generator)
			}
			s := startNode(t)
			for name, text := range map[string][]byte{
				"openapi.json":                   []byte(s.mustDo("GET /openapi.json", "").body),
				"main" + filepath.Ext(c.program): readFile(t, "testdata/"+c.program),
			} {
				if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			for _, command := range c.commands {
				args := strings.Fields(strings.Replace(command, "URL", s.URL, 1))
				cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
				cmd.Dir = dir
				if out, err := cmd.CombinedOutput(); err != nil {
					t.Fatalf("%s: %v\n%s", command, err, out)
				}
			}
		})
	}
}

// linkNodeModules makes the npm packages that an environment variable locates available in dir.
func linkNodeModules(t *testing.T, variable, dir string) {
	t.Helper()
	prefix := os.Getenv(variable)
	if prefix == "" {
		t.Skipf("set %s to a directory with the npm packages of .ci/tools", variable)
	}
	modules, err := filepath.Abs(filepath.Join(prefix, "node_modules"))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(modules, filepath.Join(dir, "node_modules")); err != nil {
		t.Fatal(err)
	}
}
