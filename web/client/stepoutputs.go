package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha512"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"

	"workmanager/jobs"
	"workmanager/web/api"
)

const (
	// maxSavedOutputs is the total size up to which a run saves its children's outputs, so that a replay needs no request.
	maxSavedOutputs = 16 << 10
	// outputReaders is how many large outputs one call downloads at once.
	outputReaders = 16
)

// haveSmallOutputs reports whether a run saves the outputs of its children.
func haveSmallOutputs(children []*savedChild) bool {
	var total int64
	for _, child := range children {
		total += child.outputBytes
	}
	return total <= maxSavedOutputs
}

// readOutputs sets Output, or else outputErr, of each completed child that has no Output yet.
func (a *stepAttempt) readOutputs(children []*savedChild) error {
	isRead := func(c *savedChild) bool { return c.Output != nil || c.failure() != nil }
	missing := slices.DeleteFunc(slices.Clone(children), isRead)
	for batch := range slices.Chunk(missing, api.MaxWatches) {
		a.readSmallOutputs(slices.Clone(batch))
	}

	missing = slices.DeleteFunc(missing, isRead)
	errs := make([]error, min(len(missing), outputReaders))
	var readers sync.WaitGroup
	for reader := range errs {
		readers.Go(func() {
			for i := reader; i < len(missing) && errs[reader] == nil; i += outputReaders {
				errs[reader] = a.downloadOutput(missing[i])
			}
		})
	}
	readers.Wait()
	return cmp.Or(errs...)
}

// readSmallOutputs sets the outputs that a node includes in its responses to a watch. It overwrites the slice. It ignores
// errors, since downloadOutput outlasts or explains them.
func (a *stepAttempt) readSmallOutputs(children []*savedChild) {
	for len(children) > 0 {
		var query api.WatchQuery
		for _, child := range children {
			query.Jobs = append(query.Jobs, api.Watch{ID: child.ID, Output: true})
		}
		page, _ := postJSON[api.WatchPage](a.chain.attempt, a.client, watchPath, query)

		hasNews := map[string]bool{}
		for _, news := range page.News {
			if news.Index < 0 || news.Index >= len(children) {
				continue
			}
			child := children[news.Index]
			hasNews[child.ID] = true
			if news.Job != nil && news.Job.Value == jobs.Value(sha512.Sum512(news.Output)).String() {
				child.Output = append([]byte{}, news.Output...)
			}
		}
		if len(hasNews) == 0 { // also at a node that is behind its peer
			return
		}
		children = slices.DeleteFunc(children, func(c *savedChild) bool { return hasNews[c.ID] })
	}
}

// downloadOutput sets a completed child's Output, or its outputErr if the output is gone.
func (a *stepAttempt) downloadOutput(child *savedChild) error {
	id, err := jobs.ParseID(child.ID)
	if err != nil {
		return err
	}
	output := bytes.NewBuffer([]byte{})
	err = a.chain.persist(func(ctx context.Context) error {
		output.Reset()
		return a.client.Output(ctx, id, output)
	})

	switch code := jobs.CodeOf(err); {
	case err == nil:
		child.Output = output.Bytes()
	case code == jobs.CodeNotCompleted, code == jobs.CodeNotFound:
		child.outputErr = err
	case errors.Is(err, ErrOtherOutput):
		return Snooze(0)
	default:
		return err
	}
	return nil
}

// decodeOutput decodes a child's output into result, which is a pointer. It does nothing if the child has none.
func (c *savedChild) decodeOutput(result any) error {
	if c.Output == nil {
		return nil
	}
	if data, ok := result.(*Data); ok {
		*data = Bytes(c.Output)
		return nil
	}

	text := c.Output
	if strings.HasPrefix(c.OutputType, "text/") {
		text, _ = json.Marshal(string(text)) // never fails
	}
	if len(text) == 0 {
		return nil
	}
	return json.Unmarshal(text, result)
}
