package server_test

import (
	"net/http"
	"strings"
	"testing"

	"workmanager/node"
	"workmanager/web/api"
)

func TestLeaseList_checksKindsAndToken(t *testing.T) {
	o := startServed(t, node.ClientsAll)
	o.must("alice", "POST", "/v1/kinds/mail/jobs", "x")
	for _, test := range []struct {
		who, path string
		want      int
	}{
		{"alice", "/mail,?", http.StatusUnprocessableEntity},
		{"alice", "/mail,a:b?", http.StatusUnprocessableEntity},
		{"alice", "?kind=mail,sms&", http.StatusUnprocessableEntity},
		{"alice", "?kind=&", http.StatusUnprocessableEntity},
		{"alice", "/a" + strings.Repeat(",a", api.MaxLeaseKinds) + "?", http.StatusUnprocessableEntity},
		{"alice", "/a" + strings.Repeat(",a", api.MaxLeaseKinds-1) + "?", http.StatusNoContent},
		{"bob", "/mail,sms?", http.StatusNoContent},
		{"mailer", "/mail,other?", http.StatusUnprocessableEntity},
		{"mailer", "/sms%2Cmail?", http.StatusCreated},
	} {
		if status, text := o.do(test.who, "POST", "/v1/work"+test.path+"jobs=2", ""); status != test.want {
			t.Errorf("%s as %s: %d %s, want %d", test.path, test.who, status, text, test.want)
		}
	}
}
