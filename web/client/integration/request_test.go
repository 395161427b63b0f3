package integration

import (
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/client"
)

func TestKey_invalidCharacterIsReported(t *testing.T) {
	c := newNodeClient(t)
	ctx, data := t.Context(), client.Bytes([]byte("x"))
	for b := range byte(0x81) {
		if '!' <= b && b <= '~' {
			continue
		}
		key := string([]byte{'a', b, 'z'})
		errs := map[string]error{}
		_, errs["Submit"] = c.Submit(ctx, client.Task{Kind: "k", Key: key})
		_, errs["Submit with input"] = c.Submit(ctx, client.Task{Kind: "k", Key: key, Input: data})
		_, _, errs["Enqueue"] = c.Enqueue(ctx, data, 1, client.EnqueueOptions{Key: key})
		_, errs["Consume"] = c.Consume(ctx, 1, key)
		for call, err := range errs {
			if jobs.CodeOf(err) != jobs.CodeInvalid || !strings.Contains(err.Error(), "Key: character 2") {
				t.Fatalf("%s, key %q: %v", call, key, err)
			}
		}
	}
}

func TestKind_ofDotsIsLimitedAndLeased(t *testing.T) {
	c := newNodeClient(t)
	ctx := t.Context()
	submitToK(t, c, client.Task{}) // must not be leased
	for _, kind := range []string{".", "..", "..."} {
		for range 3 {
			if _, err := c.Submit(ctx, client.Task{Kind: kind}); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := c.SetLimit(ctx, kind, api.KindLimit{Concurrency: 2}); err != nil {
			t.Errorf("SetLimit(%q): %v", kind, err)
		}
		if limit, err := c.Limit(ctx, kind); err != nil || limit.Concurrency != 2 {
			t.Errorf("Limit(%q) = %+v, %v", kind, limit, err)
		}
		taken, err := c.TakeBatch(ctx, kind, client.WorkOptions{}, 10)
		if err != nil || len(taken) != 2 || taken[0].Kind != kind {
			t.Errorf("TakeBatch(%q) = %v, %v; want 2 jobs of that kind", kind, taken, err)
		}
	}
}
