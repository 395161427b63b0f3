package fleet

import (
	"net/http"
	"net/url"
	"slices"
	"testing"
)

func TestBypassProxy_addsOnlyTheNodeToEachList(t *testing.T) {
	const node = "https://qa:5000"
	proxy := &url.URL{Scheme: "http", Host: "proxy.example"}
	for name, c := range map[string]struct {
		node, upper, lower string
		proxy              *url.URL
		want               []string
	}{
		"already direct": {node, "a", "b", nil, nil},
		"no list":        {node, "", "", proxy, []string{"no_proxy=qa:5000"}},
		"upper case":     {node, "a", "", proxy, []string{"NO_PROXY=a,qa:5000"}},
		"lower case":     {node, "", "b", proxy, []string{"no_proxy=b,qa:5000"}},
		"both":           {node, "a", "b", proxy, []string{"NO_PROXY=a,qa:5000", "no_proxy=b,qa:5000"}},
		"all hosts":      {node, "a", "*", proxy, []string{"NO_PROXY=a,qa:5000"}},
		"IPv6":           {"https://[fd00::1]:5000", "", "", proxy, []string{"no_proxy=fd00::1"}},
	} {
		t.Setenv("NO_PROXY", c.upper)
		t.Setenv("no_proxy", c.lower)
		if got := bypassProxy(c.node, http.ProxyURL(c.proxy)); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
