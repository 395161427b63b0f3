package fleet

import (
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
