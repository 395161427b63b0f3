// Package sqlrows iterates over the rows of an SQL query.
package sqlrows

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
)

// Scanner is one row of a query.
type Scanner = interface{ Scan(...any) error }

// QueryFunc is the QueryContext method of a database, connection or transaction.
type QueryFunc = func(ctx context.Context, query string, args ...any) (*sql.Rows, error)

// ErrStop, returned by a callback, ends Each without an error.
var ErrStop = errors.New("stop iteration")

// Each calls f for each row of a query, until f returns an error.
func Each(ctx context.Context, run QueryFunc, query string, f func(Scanner) error, args ...any) error {
	rows, err := run(ctx, query, args...)
	if err != nil {
		return err
	}
	for err == nil && rows.Next() {
		err = f(rows)
	}
	if err == ErrStop {
		err = nil
	}
	return cmp.Or(err, rows.Close(), rows.Err())
}

// Collect returns the result of scan for each row of a query, or nil and the first error.
func Collect[T any](ctx context.Context, run QueryFunc, query string, scan func(Scanner) (T, error), args ...any) (all []T, _ error) {
	err := Each(ctx, run, query, func(r Scanner) error {
		v, err := scan(r)
		all = append(all, v)
		return err
	}, args...)
	if err != nil {
		return nil, err
	}
	return all, nil
}

// Column scans a row with a single column.
func Column[T any](r Scanner) (v T, err error) {
	err = r.Scan(&v)
	return v, err
}
