package server_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
	"workmanager/web/client"
)

// The clients' lines have the forms that scripts/packaging/clients.sh stamps with a tag.
func TestRelease_sameNumberEverywhere(t *testing.T) {
	t.Parallel()
	for path, line := range map[string]string{
		"clients/pyproject.toml":                fmt.Sprintf("version = %q", client.Version),
		"clients/source/python/__init__.py":     fmt.Sprintf("__version__ = %q", client.Version),
		"clients/workmanager_celery/private.py": fmt.Sprintf("__version__ = %q", client.Version),
		"clients/workmanager_django/private.py": fmt.Sprintf("__version__ = %q", client.Version),
		"clients/package.json":                  fmt.Sprintf(`  "version": %q,`, client.Version),
		"clients/source/javascript/index.mjs":   fmt.Sprintf("export const VERSION = %q;", client.Version),
		"docs/upgrading.md":                     fmt.Sprintf("| %s | this one | %d |", client.Version, store.LatestSchema()),
	} {
		text, err := os.ReadFile(jobstest.Path("web", path))
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(text), "\n"+line+"\n") {
			t.Errorf("%s lacks the line %q", path, line)
		}
	}
}
