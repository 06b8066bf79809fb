// Package testhook lets rdqtest set what is private to a task.
package testhook

// KeepCheckpointInMemory gives a *rdq.TaskInfo a checkpoint that needs no database. The package rdq
// sets it.
var KeepCheckpointInMemory func(task any)
