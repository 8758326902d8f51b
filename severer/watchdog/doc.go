// Package watchdog lets the kernel kill this process if it stands still while it keeps something from a pod.
//
// A severer that is stopped, deadlocked or without CPU time can't check a deadline of its own. But when it ends, the
// kernel resumes the threads that it has paused, and resets the connections that it holds. So the deadline is a timer
// in the kernel, which sends SIGKILL.
//
// The kernel doesn't kill the first process of a PID namespace that way, nor one that the freezer of cgroups v1 holds.
package watchdog
