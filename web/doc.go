// Package web serves the public HTTP API: every route of the contract, from
// bytes on the wire to calls of [Queue], [Reader] and [StatusReporter], and
// back. It knows no store, no lease and no peer.
//
// A [Server] routes each request and writes its error. The gate admits the request, the server of
// its resource (such as jobServer) handles it, and the transport moves its bodies within a memory budget.
//
// Guarantees: hash data is hashed on arrival and never kept; a request of any size costs bounded
// memory; a slow client cannot hold a connection forever; a panic ends only the request; every error
// is a problem document that names the field and the limit; and no caller, by token or address, can
// exceed its share. An [auth.Keeper] authenticates callers, and routes.go lists the roles that may
// call each route. Without a Keeper every caller may call every route, with a Host header that
// [auth.Hosts] accepts. The caller opens the listener.
package web
