package awscloud

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	awsec2 "github.com/aws/aws-sdk-go-v2/service/ec2"
	"github.com/aws/aws-sdk-go-v2/service/ec2/types"

	"workmanager/ec2"
)

// These are the codes of the vCPU quotas for the standard instance families.
const (
	OnDemandQuota = "L-1216C47A"
	SpotQuota     = "L-34B43A08"
)

const (
	quotasVariable   = "AWS_ENDPOINT_URL_SERVICE_QUOTAS"
	maxQuotaResponse = 1 << 20
)

// errNoAppliedQuota means that the account has no value of its own for a quota.
var errNoAppliedQuota = errors.New("the account has no applied quota")

// Quota is a vCPU quota of the account in this region.
type Quota struct {
	Limit int
	// Used counts the vCPUs of instances other than the cluster's workers.
	Used int
}

// Free returns the vCPUs that are left for the cluster's workers.
func (q Quota) Free() int { return max(q.Limit-q.Used, 0) }

// Quota reads OnDemandQuota or SpotQuota. If the account has no applied value, it returns AWS's default.
func (c *Cloud) Quota(ctx context.Context, code string) (Quota, error) {
	limit, err := c.quotaLimit(ctx, "GetServiceQuota", code)
	if errors.Is(err, errNoAppliedQuota) {
		limit, err = c.quotaLimit(ctx, "GetAWSDefaultServiceQuota", code)
	}
	if err != nil {
		return Quota{}, fmt.Errorf("read quota %s: %w", code, err)
	}

	quota := Quota{Limit: limit}
	pages := awsec2.NewDescribeInstancesPaginator(instancePages(c.client.DescribeInstances), &awsec2.DescribeInstancesInput{
		Filters:    []types.Filter{{Name: aws.String("instance-state-name"), Values: []string{"pending", "running"}}},
		MaxResults: aws.Int32(1000),
	})
	for pages.HasMorePages() {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return Quota{}, fmt.Errorf("describe the account's instances: %w", err)
		}

		for _, r := range page.Reservations {
			for _, i := range r.Instances {
				isSpot := i.InstanceLifecycle == types.InstanceLifecycleTypeSpot
				if isSpot == (code == SpotQuota) && !c.isWorker(i) {
					quota.Used += standardVCPUs(i)
				}
			}
		}
	}

	return quota, nil
}

func (c *Cloud) isWorker(i types.Instance) bool {
	hasTag := func(key, value string) bool {
		return slices.ContainsFunc(i.Tags, func(t types.Tag) bool {
			return aws.ToString(t.Key) == key && aws.ToString(t.Value) == value
		})
	}
	return hasTag(tagCluster, c.cfg.Cluster) && hasTag(tagRole, roleWorker)
}

// standardVCPUs returns the vCPUs that an instance takes from a standard quota.
func standardVCPUs(i types.Instance) int {
	name := string(i.InstanceType)
	if !ec2.IsStandard(name) || i.CpuOptions == nil {
		return ec2.StandardVCPUs(name)
	}
	threads := aws.ToInt32(i.CpuOptions.CoreCount) * aws.ToInt32(i.CpuOptions.ThreadsPerCore)
	return max(ec2.StandardVCPUs(name), int(threads))
}

// quotaLimit calls an action of Service Quotas that returns a quota. It builds the request itself, because two calls do
// not justify a dependency on the SDK's Service Quotas module.
func (c *Cloud) quotaLimit(ctx context.Context, action, code string) (int, error) {
	if c.quotasURL == "" {
		return 0, errors.New("EC2 has a custom endpoint, and " + quotasVariable + " is not set")
	}
	if c.sdk.Credentials == nil {
		return 0, errors.New("no AWS credentials")
	}

	credentials, err := c.sdk.Credentials.Retrieve(ctx)
	if err != nil {
		return 0, fmt.Errorf("get credentials: %w", err)
	}

	body := fmt.Sprintf(`{"ServiceCode":"ec2","QuotaCode":%q}`, code)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.quotasURL, strings.NewReader(body))
	if err != nil {
		return 0, err
	}
	req.Header.Set("Content-Type", "application/x-amz-json-1.1")
	req.Header.Set("X-Amz-Target", "ServiceQuotasV20190624."+action)

	sum := sha256.Sum256([]byte(body))
	err = v4.NewSigner().SignHTTP(ctx, credentials, req, hex.EncodeToString(sum[:]), "servicequotas", c.sdk.Region, time.Now())
	if err != nil {
		return 0, fmt.Errorf("sign the request: %w", err)
	}

	res, err := c.sdk.HTTPClient.Do(req)
	if err != nil {
		return 0, err
	}
	defer res.Body.Close()

	var reply struct {
		Quota   struct{ Value *float64 }
		Code    string `json:"__type"`
		Message string
	}
	err = json.NewDecoder(io.LimitReader(res.Body, maxQuotaResponse)).Decode(&reply)
	// The error code may be prefixed with a namespace.
	switch {
	case strings.HasSuffix(reply.Code, "NoSuchResourceException") && action == "GetServiceQuota":
		return 0, errNoAppliedQuota
	case strings.HasSuffix(reply.Code, "AccessDeniedException"):
		return 0, fmt.Errorf("it needs servicequotas:%s: %s: %s", action, reply.Code, reply.Message)
	case res.StatusCode != http.StatusOK:
		return 0, fmt.Errorf("%s: %s", cmp.Or(reply.Code, res.Status), cmp.Or(reply.Message, "no message"))
	case err != nil:
		return 0, fmt.Errorf("decode the response: %w", err)
	case reply.Quota.Value == nil:
		return 0, errors.New("the response has no value")
	}

	return int(*reply.Quota.Value), nil
}

// quotasURL returns the endpoint of Service Quotas. It returns "" if only EC2 has a custom endpoint:
// the credentials are then not meant for the public one.
func quotasURL(cfg aws.Config, ec2Endpoint *string) string {
	custom := cmp.Or(os.Getenv(quotasVariable), aws.ToString(cfg.BaseEndpoint))
	switch {
	case custom != "" || ec2Endpoint != nil:
		return custom
	case strings.HasPrefix(cfg.Region, "cn-"):
		return "https://servicequotas." + cfg.Region + ".amazonaws.com.cn/"
	}
	return "https://servicequotas." + cfg.Region + ".amazonaws.com/"
}
