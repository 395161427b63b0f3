package client

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
)

// JSON returns a Data that reads the JSON encoding of v. It encodes v at once, so v may change afterwards. If
// encoding fails, so does the call that reads the Data.
func JSON(v any) Data {
	text, err := json.Marshal(v)
	if err != nil {
		return func() (io.ReadCloser, int64, error) { return nil, 0, fmt.Errorf("encode the data: %w", err) }
	}
	return Bytes(text)
}

// JSONHandler returns a Handler that decodes a job's input from JSON, calls f, and encodes the result as the job's
// output. Submit such a job with [JSON]. An empty input gives the zero Args, and unknown fields are ignored. For an
// empty output, declare the result as any and return nil.
//
// If decoding or encoding fails, the job fails without a retry.
func JSONHandler[Args, Result any](f func(ctx context.Context, args Args, job Leased) (Result, error)) Handler {
	return func(ctx context.Context, input io.Reader, job Leased) (io.Reader, error) {
		text, err := io.ReadAll(input)
		if err != nil {
			return nil, fmt.Errorf("read the input: %w", err)
		}
		var args Args
		if len(text) > 0 {
			if err := json.Unmarshal(text, &args); err != nil {
				return nil, Permanent(fmt.Errorf("decode the input: %w", err))
			}
		}
		result, err := f(ctx, args, job)
		if err != nil || any(result) == nil {
			return nil, err
		}
		output, err := json.Marshal(result)
		if err != nil {
			return nil, Permanent(fmt.Errorf("encode the output: %w", err))
		}
		return bytes.NewReader(output), nil
	}
}
