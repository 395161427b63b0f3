package agent

import (
	"errors"

	"workmanager/web/client"
)

// Final returns an error with the text of err for which IsFinal is true.
func Final(err error) error { return client.Final(err) }

// IsFinal reports whether err is a failure after which a job is not retried.
func IsFinal(err error) bool { return errors.Is(err, client.ErrFinal) }
