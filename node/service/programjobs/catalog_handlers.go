package programjobs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"workmanager/jobs"
	"workmanager/jobs/registry"
	"workmanager/jobs/rights"
)

// This file decides which enrolled workers run which registered programs. Handler programs are not
// sandboxed, so they run only on the fleet, only if the node allows it, and only for one client.

// role is the type of caller that requests jobs.
type role uint8

const (
	roleUser     role = iota // a client, an operator, or anyone at a node without keys
	roleEnrolled             // a worker that has enrolled with a token
	roleFleet                // a worker of the fleet, which is enrolled too
)

func roleOf(ctx context.Context) role {
	switch {
	case rights.IsFleetWorker(ctx):
		return roleFleet
	case rights.Enrolled(ctx):
		return roleEnrolled
	}
	return roleUser
}

// programFor returns the program with which the enrolled workers of a filter may run jobs of a kind, or nil.
func (c *Catalog) programFor(all registry.Programs, in jobFilter, kind string) *registry.Program {
	if in.isForHandlers() {
		if p := all.Serving(kind); p != nil && p.As == in.owner && c.fleetRuns.Handlers() {
			return p
		}
		return nil
	}
	if in.role == roleFleet && !c.fleetRuns.Programs() {
		return nil
	}
	return all.Find(kind)
}

// programOfJob returns the sandboxed or handler program with which the enrolled worker of ctx may run a job, or nil.
func (c *Catalog) programOfJob(ctx context.Context, all registry.Programs, j *jobs.Job) *registry.Program {
	sandboxed := c.programFor(all, jobFilter{role: roleOf(ctx)}, j.Kind)
	return cmp.Or(sandboxed, c.programFor(all, jobFilter{role: roleOf(ctx), owner: j.Owner}, j.Kind))
}

// HandlerProblem returns why the fleet cannot run a handler program and what to do, or "".
func (c *Catalog) HandlerProblem(p *registry.Program) string {
	switch {
	case !c.fleetRuns.Handlers():
		return "the fleet runs no handlers, which are not sandboxed: start the nodes with --fleet-runs handlers, or with --fleet-runs both to keep running sandboxed programs"
	case !c.hasClient(p.As):
		return fmt.Sprintf("client %q, as which the handlers act, has no valid token with the role client at this node: create one with 'workmanager token create --role client --name %s'", jobs.Clip(p.As), jobs.Clip(p.As))
	}
	return ""
}

// HandlerPrograms returns the versions that the fleet's worker of ctx must run. See server.Registry.
func (c *Catalog) HandlerPrograms(ctx context.Context) (registry.Programs, error) {
	if err := c.pair.Behind(); err != nil { // the peer may have removed a version
		return nil, err
	}
	all, err := c.Programs(ctx)
	if err != nil || c.roster.IsQuarantined(rights.WorkerOf(ctx)) {
		return nil, err
	}
	return slices.DeleteFunc(all.Handlers(), func(p registry.Program) bool { return c.HandlerProblem(&p) != "" }), nil
}

// IsRemoved reports whether a registration was removed. See server.Registry. One that has failed for lack of its files
// does not count, since the peer's row may still reopen it, and a worker never runs a removed version again.
func (c *Catalog) IsRemoved(ctx context.Context, registration jobs.ID) (bool, error) {
	j, _, err := c.registry.Job(ctx, registration)
	return j.Kind == jobs.ProgramKind && j.Rank == jobs.Cancelled, err
}

// HandlerFile opens a file of a version of a handler program. See server.Registry.
func (c *Catalog) HandlerFile(ctx context.Context, kind string, sum jobs.Value) (jobs.File, error) {
	all, err := c.Programs(ctx)
	if err != nil {
		return jobs.File{}, err
	}
	p := all.Named(kind)
	if p == nil || !p.HasHandlers() || !c.fleetRuns.Handlers() {
		return jobs.File{}, jobs.Errorf(jobs.CodeNotFound, "the fleet has no handler program %s", jobs.Clip(kind))
	}
	hex := sum.String()
	i := slices.IndexFunc(p.Files, func(f jobs.ActionFile) bool { return f.Sum == hex })
	if i < 0 {
		return jobs.File{}, jobs.Errorf(jobs.CodeNotFound, "%s has no file with this SHA-512", p.Kind())
	}
	return c.registry.ProgramFile(ctx, p.Files[i])
}

// unversioned returns NAME for NAME@VERSION.
func unversioned(kind string) string {
	name, _, _ := strings.Cut(kind, "@")
	return name
}
