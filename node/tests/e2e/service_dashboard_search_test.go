//go:build linux

package e2e

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// The checks share one node and browser.
func TestDashboard_findsJobsByShortIDAndLabel(t *testing.T) {
	m := newTeam(t)
	m.login("mara")
	m.checkOddLabels()
	m.checkKindsWithManyLabels()
	m.checkShortID()
}

// checkOddLabels follows the link of a label with an invisible character, and runs the command that the list offers.
func (m *team) checkOddLabels() {
	for label, shown := range map[string]string{"a\tb": `a\u0009b`, "c\u200fd": `c\u200fd`} {
		id := m.submitJob("mara", "mail", "label="+url.QueryEscape(label), "{}")
		m.open("#/jobs")
		m.click(shown)
		m.says(".same code", "--label $'"+label[:1])
		if got := m.runScript("mara", m.text(".same code")+" -o id"); got != id+"\n" {
			m.t.Errorf("the command for the label %q lists %q, want %s", label, got, id)
		}
	}
}

// checkKindsWithManyLabels checks that each kind has its own figures, which cover all its labels.
func (m *team) checkKindsWithManyLabels() {
	labels := map[string]int{"resize": 3, "index": 2}
	for kind, n := range labels {
		for i := range n {
			m.submitJob("mara", kind, fmt.Sprint("label=tenant-", i), "{}")
			m.call("operator", "PUT", m.lease(kind, "w1"), "{}")
		}
	}
	var list api.KindList
	harness.Decode(m.t, m.call("mara", "GET", "v1/kinds", ""), &list)
	for _, k := range list.Kinds {
		if len(k.RunSeconds) != labels[k.Kind] {
			m.t.Errorf("%s has the durations %v, want %d", k.Kind, k.RunSeconds, labels[k.Kind])
		}
	}
	m.open("#/kinds")
	for kind, n := range labels {
		m.holds(30*time.Second, fmt.Sprintf(`/\b%d\s+completed\s+[^–\s].*\s+median/.test(document.querySelector('#kinds li:has(a[href="#/kind/%s"])')?.innerText)`, n, kind))
	}
}

// checkShortID searches for the text by which the list shows a job without a name.
func (m *team) checkShortID() {
	id := m.submitJob("mara", "mail", "", "{}")
	m.submitJob("mara", "mail", "name=deadbeef", "{}")
	link := `#list a[href="#/job/` + id + `"]`
	m.open("#/jobs")
	m.says(link, "…")
	shown := m.text(link)
	digits := strings.TrimPrefix(shown, "…")
	for _, text := range []string{shown, strings.ToUpper(digits)} {
		m.fill("#search", text+kb.Enter)
		m.says("#job", id)
		m.fill("#search", "deadbeef"+kb.Enter) // a name that looks like a short ID
		m.says("#list", "1 job", "deadbeef")
	}

	m.login("jonas")
	m.fill("#search", digits+kb.Enter)
	m.says(".filters", digits)
	m.says("#list", "No job matches")
}
