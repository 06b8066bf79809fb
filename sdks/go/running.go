package rdq

import (
	"bytes"
	"context"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"sync"
)

// A handler often calls the same guarded code as the application. If the guard swallowed the error
// there, the task would succeed although its work has failed. So guards know what runs here.

// handedByHeader lists each queue/handler whose guard has led to a task. No guard hands work back to
// one of them, or a payload that changes with each call would go round for ever.
const handedByHeader = "rdq-handed-by"

// runningTask is a copy of a task, which its handler cannot change.
type runningTask struct {
	TaskInfo
	payload  []byte
	handedBy []string
}

type runningKey struct{}

// runningTasks is a set of *runningTask. It serves guards that were not given the handler's context.
var runningTasks sync.Map

func markRunning(ctx context.Context, task *Task[[]byte]) (_ context.Context, end func()) {
	r := &runningTask{task.TaskInfo, bytes.Clone(task.Payload), strings.Fields(task.Headers[handedByHeader])}
	runningTasks.Store(r, nil)
	return context.WithValue(ctx, runningKey{}, r), func() { runningTasks.Delete(r) }
}

// currentTask returns the task of a context, or nil if there is none or its handler has ended.
func currentTask(ctx context.Context) *runningTask {
	r, _ := ctx.Value(runningKey{}).(*runningTask)
	if _, ok := runningTasks.Load(r); !ok {
		return nil
	}
	return r
}

// mayWorkFor tells whether the caller may be working for a task that matches.
func mayWorkFor(ctx context.Context, matches func(*runningTask) bool) bool {
	if r := currentTask(ctx); r != nil {
		return matches(r)
	}
	for r := range runningTasks.Range {
		if matches(r.(*runningTask)) {
			return true
		}
	}
	return false
}

// lineage is the handedByHeader of the tasks that this one hands over.
func (r *runningTask) lineage() string {
	return strings.Join(append(slices.Clone(r.handedBy), r.Queue+"/"+r.Handler), " ")
}

// belongsToAttempt tells whether a failure of this work is that of an attempt in this process.
func (t encoded) belongsToAttempt(ctx context.Context) bool {
	if r := currentTask(ctx); r != nil && slices.Contains(r.handedBy, t.queue+"/"+t.handler) {
		return true
	}
	return mayWorkFor(ctx, func(r *runningTask) bool {
		// A redrive may have moved the task.
		samePlace := r.RedriveCount > 0 || t.queue == r.Queue && (t.lane == "" || t.lane == r.Lane)
		return strings.EqualFold(t.id, r.ID) || t.handler == r.Handler && samePlace && samePayload(t.payload, r.payload)
	})
}

func samePayload(one, other []byte) bool {
	read := func(data []byte, value *any) bool {
		decoder := json.NewDecoder(bytes.NewReader(data))
		decoder.UseNumber() // a float would make one id of two
		return json.Valid(data) && decoder.Decode(value) == nil
	}
	var a, b any
	return bytes.Equal(one, other) || read(one, &a) && read(other, &b) && reflect.DeepEqual(a, b)
}
