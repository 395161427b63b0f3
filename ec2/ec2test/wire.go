package ec2test

import (
	"cmp"
	"encoding/xml"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"workmanager/ec2"
)

const maxBody = 1 << 20

// ServeHTTP implements EC2's protocol, in which requests are forms and responses are XML.
func (e *EC2) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, maxBody)
	if _, ok := QuotaAction(r); ok {
		e.serveQuota(w, r)
		return
	}

	if err := r.ParseForm(); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	var out any
	var fail *failure
	switch action := r.PostForm.Get("Action"); action {
	case "RunInstances":
		out, fail = e.handleRun(r.PostForm)
	case "DescribeInstances":
		out, fail = e.handleDescribe(r.PostForm)
	case "TerminateInstances":
		out, fail = e.handleTerminate(r.PostForm)
	case "DescribeInstanceAttribute":
		out, fail = e.handleAttribute(r.PostForm)
	case "DescribeImages":
		out, fail = e.handleImages(r.PostForm)
	default:
		fail = newFailure(400, "InvalidAction", "The action %s is not valid for this web service.", action)
	}

	switch {
	case fail != nil && fail.lost:
		panic(http.ErrAbortHandler) // cuts the connection
	case fail != nil:
		reply(w, fail.status, wireErrors{Errors: []wireError{{fail.code, fail.text}}, RequestID: "fake"})
	default:
		reply(w, http.StatusOK, out)
	}
}

func reply(w http.ResponseWriter, status int, body any) {
	text, err := xml.Marshal(body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/xml;charset=UTF-8")
	w.WriteHeader(status)
	_, _ = w.Write(append([]byte(xml.Header), text...)) // fails only if the client has disconnected
}

type wireError struct{ Code, Message string }

type wireErrors struct {
	XMLName   xml.Name    `xml:"Response"`
	Errors    []wireError `xml:"Errors>Error"`
	RequestID string
}

type wireState struct {
	Code int    `xml:"code"`
	Name string `xml:"name"`
}

type wireTag struct {
	Key   string `xml:"key"`
	Value string `xml:"value"`
}

type wireReason struct {
	Code    string `xml:"code"`
	Message string `xml:"message"`
}

type wireInstance struct {
	ID          string      `xml:"instanceId"`
	Image       string      `xml:"imageId"`
	State       wireState   `xml:"instanceState"`
	Address     string      `xml:"privateIpAddress"`
	Public      string      `xml:"ipAddress,omitempty"`
	ClientToken string      `xml:"clientToken,omitempty"`
	Type        string      `xml:"instanceType"`
	LaunchTime  string      `xml:"launchTime"`
	Zone        string      `xml:"placement>availabilityZone"`
	Subnet      string      `xml:"subnetId"`
	Lifecycle   string      `xml:"instanceLifecycle,omitempty"`
	Profile     string      `xml:"iamInstanceProfile>arn,omitempty"`
	Reason      *wireReason `xml:"stateReason"`
	Tags        []wireTag   `xml:"tagSet>item"`
}

type wireReservation struct {
	ID        string         `xml:"reservationId"`
	Owner     string         `xml:"ownerId"`
	Instances []wireInstance `xml:"instancesSet>item"`
}

type wireRunReply struct {
	XMLName   xml.Name `xml:"http://ec2.amazonaws.com/doc/2016-11-15/ RunInstancesResponse"`
	RequestID string   `xml:"requestId"`
	wireReservation
}

type wireDescribeReply struct {
	XMLName      xml.Name          `xml:"http://ec2.amazonaws.com/doc/2016-11-15/ DescribeInstancesResponse"`
	RequestID    string            `xml:"requestId"`
	Reservations []wireReservation `xml:"reservationSet>item"`
	NextToken    string            `xml:"nextToken,omitempty"`
}

type wireChange struct {
	ID      string    `xml:"instanceId"`
	Current wireState `xml:"currentState"`
}

type wireTerminateReply struct {
	XMLName   xml.Name     `xml:"http://ec2.amazonaws.com/doc/2016-11-15/ TerminateInstancesResponse"`
	RequestID string       `xml:"requestId"`
	Changes   []wireChange `xml:"instancesSet>item"`
}

type wireValue struct {
	Value string `xml:"value"`
}

type wireAttributeReply struct {
	XMLName   xml.Name   `xml:"http://ec2.amazonaws.com/doc/2016-11-15/ DescribeInstanceAttributeResponse"`
	RequestID string     `xml:"requestId"`
	ID        string     `xml:"instanceId"`
	UserData  *wireValue `xml:"userData"`
	Shutdown  *wireValue `xml:"instanceInitiatedShutdownBehavior"`
}

type wireImagesReply struct {
	XMLName    xml.Name `xml:"http://ec2.amazonaws.com/doc/2016-11-15/ DescribeImagesResponse"`
	ID         string   `xml:"imagesSet>item>imageId"`
	State      string   `xml:"imagesSet>item>imageState"`
	RootDevice string   `xml:"imagesSet>item>rootDeviceName"`
	Device     string   `xml:"imagesSet>item>blockDeviceMapping>item>deviceName"`
	GiB        int      `xml:"imagesSet>item>blockDeviceMapping>item>ebs>volumeSize"`
}

var stateCodes = map[ec2.State]int{ec2.Pending: 0, ec2.Running: 16, ec2.ShuttingDown: 32, ec2.Terminated: 48, ec2.Stopped: 80}

func toWireInstance(s listedInstance) wireInstance {
	w := wireInstance{
		ID: s.ID, Image: s.Image, State: wireState{stateCodes[s.state], string(s.state)}, Address: s.Address, ClientToken: s.Token,
		Type: s.Type, LaunchTime: s.LaunchedAt.UTC().Format("2006-01-02T15:04:05.000Z"), Zone: s.Zone, Subnet: s.Subnet,
	}

	if s.Spot {
		w.Lifecycle = "spot"
	}
	if s.Profile != "" {
		w.Profile = "arn:aws:iam::123456789012:instance-profile/" + s.Profile
	}
	if s.Public && !s.state.Dead() {
		w.Public = s.Address
	}
	if code, _, ok := strings.Cut(s.Reason, ": "); ok && s.state.Dead() {
		w.Reason = &wireReason{code, s.Reason} // EC2's message repeats the code
	}
	for k, v := range s.Tags {
		w.Tags = append(w.Tags, wireTag{k, v})
	}

	return w
}

func (e *EC2) handleRun(form url.Values) (any, *failure) {
	l := launch{Instance: Instance{
		Image: form.Get("ImageId"), Type: form.Get("InstanceType"), Token: form.Get("ClientToken"), UserData: form.Get("UserData"),
		Subnet: form.Get("SubnetId"), Spot: form.Get("InstanceMarketOptions.MarketType") == "spot",
		ShutdownTerminates: form.Get("InstanceInitiatedShutdownBehavior") == "terminate", Tags: map[string]string{},
	}}
	if l.Subnet == "" {
		l.Subnet = form.Get("NetworkInterface.1.SubnetId")
	}
	l.Public = form.Get("NetworkInterface.1.AssociatePublicIpAddress") == "true"
	l.Address = form.Get("NetworkInterface.1.PrivateIpAddress")
	l.Group = form.Get("NetworkInterface.1.SecurityGroupId.1")
	l.Profile = form.Get("IamInstanceProfile.Name")
	l.GiB, _ = strconv.Atoi(form.Get("BlockDeviceMapping.1.Ebs.VolumeSize")) // 0 if absent, which means the image's size

	if len(l.UserData) > 16<<10*4/3+4 {
		return nil, newFailure(400, "InvalidUserData.Malformed", "User data is limited to 16384 bytes")
	}
	if len(l.Token) > 64 {
		return nil, newFailure(400, "InvalidParameterValue", "The client token is longer than 64 characters")
	}
	if l.Image == "" || l.Type == "" {
		return nil, newFailure(400, "MissingParameter", "The request must contain the parameters ImageId and InstanceType")
	}

	l.count, _ = strconv.Atoi(form.Get("MaxCount")) // 0 if absent, which launches one instance
	l.dry = form.Get("DryRun") == "true"
	for i := 1; form.Get(fmt.Sprintf("TagSpecification.%d.ResourceType", i)) != ""; i++ {
		spec := fmt.Sprintf("TagSpecification.%d", i)
		for j := 1; form.Get(fmt.Sprintf("%s.Tag.%d.Key", spec, j)) != ""; j++ {
			if form.Get(spec+".ResourceType") == "instance" {
				l.Tags[form.Get(fmt.Sprintf("%s.Tag.%d.Key", spec, j))] = form.Get(fmt.Sprintf("%s.Tag.%d.Value", spec, j))
			}
		}
	}

	requiresIMDSv2 := form.Get("MetadataOptions.HttpTokens") == "required"
	isEncrypted := form.Get("BlockDeviceMapping.1.Ebs.Encrypted") == "true"
	l.isHardened = requiresIMDSv2 && isEncrypted && len(l.Tags) > 0

	params := url.Values{}
	for k, v := range form {
		if !slices.Contains([]string{"Action", "Version", "DryRun", "ClientToken"}, k) {
			params[k] = v
		}
	}
	l.params = params.Encode()

	list, fail := e.run(l)
	if fail != nil {
		return nil, fail
	}

	out := wireRunReply{RequestID: "fake", wireReservation: wireReservation{ID: "r-1", Owner: "123456789012"}}
	for _, i := range list {
		out.Instances = append(out.Instances, toWireInstance(e.launchResponse(i)))
	}
	return out, nil
}

func (e *EC2) handleDescribe(form url.Values) (any, *failure) {
	var ids []string
	for i := 1; form.Get(fmt.Sprintf("InstanceId.%d", i)) != ""; i++ {
		ids = append(ids, form.Get(fmt.Sprintf("InstanceId.%d", i)))
	}

	match, fail := parseFilters(form)
	if fail != nil {
		return nil, fail
	}

	page := 0
	if t := form.Get("NextToken"); t != "" {
		n, err := strconv.Atoi(t)
		if err != nil || n < 1 {
			return nil, newFailure(400, "InvalidParameterValue", "The token %s is not valid", t)
		}
		page = n
	}

	list, more, fail := e.describe(page, ids, match)
	if fail != nil {
		return nil, fail
	}

	out := wireDescribeReply{RequestID: "fake"}
	for i, s := range list {
		out.Reservations = append(out.Reservations, wireReservation{fmt.Sprintf("r-%d", i), "123456789012", []wireInstance{toWireInstance(s)}})
	}
	if more {
		out.NextToken = strconv.Itoa(page + 1)
	}

	return out, nil
}

// parseFilters returns the predicate that the parameters Filter.N.Name and Filter.N.Value.M describe.
func parseFilters(form url.Values) (func(listedInstance) bool, *failure) {
	var tests []func(listedInstance) bool
	for i := 1; form.Get(fmt.Sprintf("Filter.%d.Name", i)) != ""; i++ {
		name := form.Get(fmt.Sprintf("Filter.%d.Name", i))
		var values []string
		for j := 1; form.Has(fmt.Sprintf("Filter.%d.Value.%d", i, j)); j++ {
			values = append(values, form.Get(fmt.Sprintf("Filter.%d.Value.%d", i, j)))
		}

		fits := func(got string) bool {
			return slices.ContainsFunc(values, func(pattern string) bool {
				ok, err := path.Match(strings.ReplaceAll(pattern, "/", "\\/"), got)
				return err == nil && ok
			})
		}

		tag, isTag := strings.CutPrefix(name, "tag:")
		switch {
		case isTag:
			tests = append(tests, func(s listedInstance) bool { v, ok := s.Tags[tag]; return ok && fits(v) })
		case name == "tag-key":
			tests = append(tests, func(s listedInstance) bool {
				for k := range s.Tags {
					if fits(k) {
						return true
					}
				}
				return false
			})
		case name == "instance-state-name":
			tests = append(tests, func(s listedInstance) bool { return fits(string(s.state)) })
		case name == "instance-type":
			tests = append(tests, func(s listedInstance) bool { return fits(s.Type) })
		case name == "client-token":
			tests = append(tests, func(s listedInstance) bool { return fits(s.Token) })
		default:
			return nil, newFailure(400, "InvalidParameterValue", "The filter '%s' is invalid", name)
		}
	}

	return func(s listedInstance) bool {
		return !slices.ContainsFunc(tests, func(test func(listedInstance) bool) bool { return !test(s) })
	}, nil
}

func (e *EC2) handleTerminate(form url.Values) (any, *failure) {
	out := wireTerminateReply{RequestID: "fake"}
	var ids []string
	for i := 1; form.Get(fmt.Sprintf("InstanceId.%d", i)) != ""; i++ {
		id := form.Get(fmt.Sprintf("InstanceId.%d", i))
		ids = append(ids, id)
		out.Changes = append(out.Changes, wireChange{id, wireState{stateCodes[ec2.ShuttingDown], string(ec2.ShuttingDown)}})
	}
	if fail := e.terminate(ids, form.Get("DryRun") == "true"); fail != nil {
		return nil, fail
	}
	return out, nil
}

func (e *EC2) handleAttribute(form url.Values) (any, *failure) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, fail := e.beginCall(Call{Action: "DescribeInstanceAttribute"}); fail != nil {
		return nil, fail
	}

	i := e.byID[form.Get("InstanceId")]
	if i == nil {
		return nil, newFailure(400, "InvalidInstanceID.NotFound", "The instance ID '%s' does not exist", form.Get("InstanceId"))
	}

	out := wireAttributeReply{RequestID: "fake", ID: i.ID}
	switch name := form.Get("Attribute"); name {
	case "userData":
		out.UserData = &wireValue{i.UserData}
	case "instanceInitiatedShutdownBehavior":
		out.Shutdown = &wireValue{"stop"}
		// AWS does not document what a Spot instance reports, so the fake assumes the worst and reports "stop".
		if i.ShutdownTerminates && !i.Spot {
			out.Shutdown = &wireValue{"terminate"}
		}
	default:
		return nil, newFailure(400, "InvalidParameterValue", "The attribute %s is not known", name)
	}

	return out, nil
}

// handleImages describes any image as available, with a root volume of 8 GiB.
func (e *EC2) handleImages(form url.Values) (any, *failure) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, fail := e.beginCall(Call{Action: "DescribeImages"}); fail != nil {
		return nil, fail
	}
	const device = "/dev/xvda"
	return wireImagesReply{ID: cmp.Or(form.Get("ImageId.1"), "ami-1"), State: "available", RootDevice: device, Device: device, GiB: 8}, nil
}
