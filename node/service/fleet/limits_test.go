package fleet

import (
	"strings"
	"testing"

	"workmanager/ec2"
)

func TestLimit_eachHasDescriptionAndRemedy(t *testing.T) {
	for _, l := range ec2.Limits {
		if by, do := Limit(string(l)); by == "" || do == "" {
			t.Errorf("limit %s lacks a description or a remedy", l)
		}
	}
	if len(limitHelp) != len(ec2.Limits) {
		t.Errorf("%d limits exist, %d are described", len(ec2.Limits), len(limitHelp))
	}
}

// Operators read the remedies on their own machines, where doctor cannot check a node's permissions.
func TestLimit_noRemedyNeedsDoctor(t *testing.T) {
	for _, l := range ec2.Limits {
		if _, remedy := Limit(string(l)); strings.Contains(remedy, "doctor") {
			t.Errorf("%s: got %q, want a command that works without a node's settings", l, remedy)
		}
	}
}
