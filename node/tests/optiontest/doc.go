// Package optiontest has only tests. They send every option of a program job through every route and
// client, and check that it arrives unchanged at both nodes or is refused with an error that names the option.
//
// testdata/options.json has the examples. Each entry of "options" has:
//
//	field      the field of jobs.TaskSpec that the option sets, such as Needs.Timeout
//	json       the member of a JSON job
//	value      a valid value other than the default, as JSON; a run_at of "+2h" is two hours from now
//	with       other members that the option needs
//	shown      the members that GET /v1/jobs/{id} returns for it, if they differ from json and value; null
//	           stands for any value
//	refusedBy  the senders that may refuse the option. An entry covers each sender whose name has all
//	           of its words, so "schedule" covers "cli schedule" and "python schedule".
//
// Each entry of "invalid" is a request that a node and the fake clients must refuse. "call" is submit,
// reschedule or schedule, "options" are JSON members that are added to a valid request, and the error
// must contain the value of "names". The member "schedule" stands for a schedule's name.
package optiontest
