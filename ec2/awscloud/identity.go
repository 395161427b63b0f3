package awscloud

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"workmanager/ec2"
	"workmanager/jobs/lib/ctxtime"
)

// slotPath is the metadata path of the slot's tag.
const slotPath = "tags/instance/" + tagSlot

// identityRetry is the delay between attempts. The metadata service may start after the worker.
const identityRetry = time.Second

// Identity returns this instance's ID and slot. The slot is -1 if the metadata service shows no tags. Identity retries
// until ctx is done.
func (n *Notices) Identity(ctx context.Context) (id string, slot int, err error) {
	if n.disabled {
		return "", -1, errMetadataDisabled
	}
	for {
		if id, slot, err = n.readIdentity(ctx); err == nil {
			return id, slot, nil
		}
		if ctxtime.Sleep(ctx, identityRetry) != nil {
			return "", -1, fmt.Errorf("get the instance ID from the instance metadata service: %w", err)
		}
	}
}

func (n *Notices) readIdentity(ctx context.Context) (string, int, error) {
	text, err := n.read(ctx, instancePath)
	if err != nil {
		return "", -1, err
	}
	id := strings.TrimSpace(string(text))
	if !ec2.InstanceName(id) {
		return "", -1, fmt.Errorf("%.64q is not an instance ID", id)
	}
	text, err = n.read(ctx, slotPath)
	var status interface{ HTTPStatusCode() int }
	switch {
	case errors.As(err, &status) && status.HTTPStatusCode() == http.StatusNotFound:
		return id, -1, nil
	case err != nil:
		return "", -1, err
	}
	slot, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || slot < 0 {
		return "", -1, fmt.Errorf("tag %s is %.64q, which is not a slot", tagSlot, text)
	}
	return id, slot, nil
}
