package ec2test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"workmanager/ec2"
)

const (
	// largeQuota is the applied vCPU quota until SetVCPUQuotas is called.
	largeQuota = 1152
	// defaultQuota is AWS's default for both vCPU quotas.
	defaultQuota = 5
)

// QuotaAction returns the action of a request to Service Quotas, which the fake serves beside EC2.
func QuotaAction(r *http.Request) (action string, ok bool) {
	return strings.CutPrefix(r.Header.Get("X-Amz-Target"), "ServiceQuotasV20190624.")
}

// NoAppliedQuota is the response to GetServiceQuota in an account that has only the default.
func NoAppliedQuota() *Fault {
	return &Fault{Code: "NoSuchResourceException", Text: "The specified resource does not exist."}
}

// Unauthorized is the response to a call that a policy denies.
func Unauthorized() *Fault {
	return &Fault{Code: "UnauthorizedOperation", Status: http.StatusForbidden, Text: "You are not authorized to perform this operation."}
}

// ImageNotFound is the response to a call that names a deleted image.
func ImageNotFound() *Fault {
	return &Fault{Code: "InvalidAMIID.NotFound", Text: "The image id does not exist"}
}

// PendingVerification is the response to a launch while AWS verifies a new account.
func PendingVerification() *Fault {
	return &Fault{Code: "PendingVerification", Text: "Your request for accessing resources in this region is being validated."}
}

// CompanyPolicy is an Options.Fault that denies launches, including dry runs, without IMDSv2, an
// encrypted volume or tags.
func CompanyPolicy(c Call) *Fault {
	if c.Action == "RunInstances" && !c.IsHardened {
		return Unauthorized()
	}
	return nil
}

// SetVCPUQuotas sets the quotas of the standard families, which the fake then reports and enforces.
func (e *EC2) SetVCPUQuotas(onDemand, spot int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.vcpuQuotas = map[bool]int{false: onDemand, true: spot}
}

// checkVCPUs rejects an instance that exceeds its vCPU quota.
func (e *EC2) checkVCPUs(i Instance) *failure {
	limit, ok := e.vcpuQuotas[i.Spot]
	if !ok {
		return nil
	}
	vcpus := ec2.StandardVCPUs(i.Type)
	for _, other := range e.alive() {
		if other.Spot == i.Spot && other.StoppedAt.IsZero() {
			vcpus += ec2.StandardVCPUs(other.Type)
		}
	}
	switch {
	case vcpus <= limit:
		return nil
	case i.Spot:
		return newFailure(400, "MaxSpotInstanceCountExceeded", "Max spot instance count exceeded")
	}
	return newFailure(400, "VcpuLimitExceeded", "You have requested more vCPU capacity than your current vCPU limit of %d allows.", limit)
}

func (e *EC2) serveQuota(w http.ResponseWriter, r *http.Request) {
	limit, fail := e.quota(r)
	w.Header().Set("Content-Type", "application/x-amz-json-1.1")
	if fail != nil {
		w.WriteHeader(fail.status)
		fmt.Fprintf(w, `{"__type":%q,"Message":%q}`, fail.code, fail.text)
		return
	}
	fmt.Fprintf(w, `{"Quota":{"ServiceCode":"ec2","Value":%d.0}}`, limit)
}

func (e *EC2) quota(r *http.Request) (int, *failure) {
	var in struct{ ServiceCode, QuotaCode string }
	if err := json.NewDecoder(r.Body).Decode(&in); err != nil {
		return 0, newFailure(400, "SerializationException", "%v", err)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	action, _ := QuotaAction(r)
	if _, fail := e.beginCall(Call{Action: action}); fail != nil {
		return 0, fail
	}
	isSpot, ok := map[string]bool{"ec2 L-1216C47A": false, "ec2 L-34B43A08": true}[in.ServiceCode+" "+in.QuotaCode]
	if !ok {
		return 0, newFailure(400, "NoSuchResourceException", "The quota %s does not exist.", in.QuotaCode)
	}
	if action == "GetAWSDefaultServiceQuota" {
		return defaultQuota, nil
	}
	if limit, ok := e.vcpuQuotas[isSpot]; ok {
		return limit, nil
	}
	return largeQuota, nil
}

// StopOnShutdown changes an instance's shutdown behaviour to "stop".
func (e *EC2) StopOnShutdown(id string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.byID[id].ShutdownTerminates = false
}

// ListUnknown makes lists show a copy of the first instance under an ID that is unknown to all other calls,
// for as long as any instance is alive.
func (e *EC2) ListUnknown(id string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	unknown := *e.list[0]
	unknown.ID = id
	e.unknown = &unknown
}
