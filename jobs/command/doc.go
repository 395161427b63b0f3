// Package command runs programs of users, each for one job, and leaves nothing of them
// behind: when Run has returned, the program and all that it has started are gone, also
// what left its process group or session.
//
// On Linux a supervisor process does that, one for each program at a time. It is the
// reaper of all its descendants, so it sees those that their parents left, and it ends
// with its worker. It is this binary, started with [Argument]: main calls [Supervise]
// first. Elsewhere only the process group is ended.
//
// A program gets no descriptor but the three that are its own, and no variable but those
// of its command.
//
// Other people's work runs in a [Sandbox] instead: namespaces of its own for each program,
// with this binary as their process 1, which builds the root, starts the program without
// privileges and measures what it uses.
//
// Why not:
//
//   - A process group alone: a child that calls setsid stays alive.
//   - A cgroup for a sandbox: an ordinary user has none to divide, unless it was delegated.
//   - A process namespace for all: it costs 2 to 5 ms a program, and is not allowed in containers.
//   - Starting the supervisor anew for each program: that takes longer than most of them.
package command
