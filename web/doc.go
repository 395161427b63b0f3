// Package web serves the public HTTP API: every route of the contract, from
// bytes on the wire to calls of [Queue], [Reader] and [StatusReporter], and
// back. It knows no store, no lease and no peer.
//
// It promises that hash data is hashed on arrival and never kept, that a request
// costs bounded memory whatever its size, that a slow client cannot hold a connection
// for ever, that a panic ends its request only, that every error is a problem document
// that names the field and the limit, and that one caller, by its token or its address,
// cannot use more than its share. A [auth.Keeper] authenticates callers, and routes.go lists
// the roles that may call each route. Without a Keeper every caller may call every
// route, with a Host header that [auth.Hosts] accepts. It does not open the listener.
package web
