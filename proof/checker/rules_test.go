package main

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

const late = never / 2

// good returns a small history that fits the contract.
func good() []*record {
	all := []*record{
		{Op: "queue", Queue: "plain", Lease: 5}, {Op: "queue", Queue: "limited", Limit: 2},
		{Op: "queue", Queue: "strict", Limit: 1, Strict: true}, {Op: "queue", Queue: "capped", Capacity: 2},
	}
	// A lease expires, and its handler runs on beside the next. That fails, and a redrive helps.
	for _, r := range []record{
		{Op: "submit", Start: 10, End: 11, Answer: unknown},
		{Op: "submit", Start: 12, End: 13, Answer: "eventful"},
		{Op: "claim", Client: "a", Attempt: 1, Start: 14, End: 16},
		{Op: "renew", Attempt: 1, Start: 17, End: 18, Answer: "yes"},
		{Op: "attempt", Client: "a", Attempt: 1, Start: 15, End: 25, Outcome: "LEASE_EXPIRED"},
		{Op: "begin", Client: "b", Attempt: 2, End: 27},
		{Op: "end", Client: "a", Attempt: 1, End: 28, Outcome: "SUCCEEDED"},
		{Op: "report", Attempt: 1, Start: 28, End: 29, Outcome: "SUCCEEDED", Answer: "no"},
		{Op: "attempt", Client: "b", Attempt: 2, Start: 26, End: 30, Outcome: "FAILED"},
		{Op: "redrive", Life: 1, Start: 31, End: 32, Answer: "yes"},
		{Op: "cancel", Start: 33, End: 34, Answer: unknown},
		{Op: "attempt", Client: "c", Attempt: 3, Life: 1, Start: 35, End: 36, Outcome: "CANCELLED"},
		{Op: "task", Life: 1, Outcome: "DEAD"},
	} {
		r.Task, r.Queue = "eventful", "plain"
		all = append(all, &r)
	}
	for i, like := range []record{
		{Queue: "plain"}, {Queue: "keyed", Key: "k"}, {Queue: "keyed", Key: "k"},
		{Queue: "strict", Lane: "l"}, {Queue: "strict", Lane: "l"},
		{Queue: "limited", Lane: "l"}, {Queue: "limited", Lane: "l"}, {Queue: "limited", Lane: "l"},
		{Queue: "capped"}, {Queue: "capped"}, {Queue: "capped"},
	} {
		id, at := string(rune('a'+i)), int64(100+10*i)
		for _, r := range []record{
			{Op: "submit", Start: at, End: at + 1, Answer: id},
			{Op: "begin", Attempt: 1, End: at + 3},
			{Op: "end", Attempt: 1, End: at + 4, Outcome: "SUCCEEDED"},
			{Op: "attempt", Attempt: 1, Start: at + 2, End: at + 5, Outcome: "SUCCEEDED"},
			{Op: "task", Outcome: "SUCCEEDED"},
		} {
			r.Task, r.Queue, r.Lane, r.Key = id, like.Queue, like.Lane, like.Key
			all = append(all, &r)
		}
	}
	return append(all, &record{Op: "submit", Task: "z", Queue: "keyed", Key: "k", Start: 112, End: 113, Answer: "b"})
}

// A forger corrupts a copy of any history in which enough has happened.
type forger struct {
	*testing.T
	history
	records []*record
}

// some returns n matching tasks with the same queue, lane and key, in the order of their runs.
func (f *forger) some(n int, match func(*task) bool) []*task {
	alike := map[[3]string][]*task{}
	for _, id := range slices.Sorted(maps.Keys(f.tasks)) {
		if t := f.tasks[id]; t.row != nil && len(t.attempts) > 0 && match(t) {
			place := [3]string{t.row.Queue, t.row.Lane, t.row.Key}
			if alike[place] = append(alike[place], t); len(alike[place]) == n {
				slices.SortFunc(alike[place], func(a, b *task) int { return int(a.attempts[0].End - b.attempts[0].End) })
				return alike[place]
			}
		}
	}
	f.Fatal("the history has no such tasks")
	return nil
}

// smooth returns tasks that have succeeded at once, and met no other call.
func (f *forger) smooth(n int, queue string) []*task {
	return f.some(n, func(t *task) bool {
		return t.row.Queue == queue && t.attempts[0].Outcome == "SUCCEEDED" && t.row.Life == 0 && len(t.calls) == 3
	})
}

func (f *forger) plain() *task { return f.smooth(1, "plain")[0] }

// expired returns a task whose first lease has expired, and which had another attempt.
func (f *forger) expired() *task {
	return f.some(1, func(t *task) bool { return len(t.attempts) > 1 && t.attempts[0].Outcome == "LEASE_EXPIRED" })[0]
}

func (f *forger) drop(t *task, ops ...string) {
	f.records = slices.DeleteFunc(f.records, func(r *record) bool { return r.Task == t.id && slices.Contains(ops, r.Op) })
}

func (f *forger) add(t *task, r record) {
	r.Task = t.id
	f.records = append(f.records, &r)
}

var corruptions = []struct {
	breaks  rule
	name    string
	corrupt func(*forger)
}{
	{lostSubmit, "a task is gone", func(f *forger) { f.drop(f.plain(), "task", "attempt") }},
	{fromNowhere, "a task has no submit", func(f *forger) { f.drop(f.plain(), "submit") }},
	{fromNowhere, "a task is in another queue", func(f *forger) { f.plain().row.Queue = "other" }},
	{hole, "a run is no attempt", func(f *forger) { f.drop(f.plain(), "attempt") }},
	{hole, "a number is used twice", func(f *forger) { f.expired().attempts[1].Attempt = 1 }},
	{hole, "an accepted failure is stored as a success", func(f *forger) {
		f.add(f.plain(), record{Op: "report", Attempt: 1, Start: 1, End: late, Outcome: "FAILED", Answer: "DEAD"})
	}},
	{unfinished, "a task still waits", func(f *forger) { f.plain().row.Outcome = "PENDING" }},
	{falseSuccess, "a handler never ended", func(f *forger) { f.drop(f.plain(), "end") }},
	{earlyExpiry, "a lease expires at once", func(f *forger) {
		a := f.expired().attempts[0]
		a.End = a.Start + 1
	}},
	{twoHolders, "two workers run one attempt", func(f *forger) {
		f.add(f.plain(), record{Op: "begin", Client: "other", Attempt: 1, End: late})
	}},
	{twoHolders, "a task is claimed before its lease has ended", func(f *forger) {
		t := f.some(1, func(t *task) bool {
			return len(t.attempts) > 1 && t.attempts[0].Outcome == "LEASE_EXPIRED" && t.heldBy(t.attempts[1]) != never
		})[0]
		t.attempts[0].End = late
	}},
	{twoHolders, "a late report is accepted", func(f *forger) {
		f.add(f.expired(), record{Op: "report", Attempt: 1, Start: 1, End: late, Outcome: "FAILED", Answer: "PENDING"})
	}},
	{twoHolders, "a lease is renewed after the next claim", func(f *forger) {
		f.add(f.expired(), record{Op: "renew", Attempt: 1, Start: late, End: late, Answer: "yes"})
		f.add(f.expired(), record{Op: "renew", Attempt: 2, Start: 1, End: late - 1, Answer: "yes"})
	}},
	{twoHolders, "a cancelled task succeeds", func(f *forger) {
		f.add(f.plain(), record{Op: "cancel", Start: 1, End: late, Answer: "yes"})
	}},
	{twoHolders, "a redrive is lost", func(f *forger) {
		f.add(f.plain(), record{Op: "redrive", Life: 1, Start: 1, End: late, Answer: "yes"})
	}},
	{queueLimit, "three tasks of a queue are held at once", func(f *forger) {
		for _, t := range f.smooth(3, "capped") {
			t.attempts[0].End = late
		}
	}},
	{laneLimit, "three tasks of a lane are held at once", func(f *forger) {
		for _, t := range f.smooth(3, "limited") {
			t.attempts[0].End = late
		}
	}},
	{laneOrder, "the later task was submitted first", func(f *forger) {
		t := f.smooth(2, "strict")[1]
		f.add(t, record{Op: "submit", Queue: "strict", Lane: t.row.Lane, Start: 1, End: 2, Answer: t.id})
	}},
	{dedupe, "two tasks with one key are held at once", func(f *forger) {
		for _, t := range f.smooth(2, "keyed") {
			t.attempts[0].End = late
		}
	}},
	{dedupe, "a submit does not join a task that waits", func(f *forger) {
		for i, t := range f.smooth(2, "keyed") {
			at := int64(1 + 2*i)
			f.add(t, record{Op: "submit", Queue: "keyed", Key: t.row.Key, Start: at, End: at + 1, Answer: t.id})
		}
	}},
	{dedupe, "a submit joins a task that is not live", func(f *forger) {
		t := f.smooth(1, "keyed")[0]
		f.add(&task{id: "new"}, record{Op: "submit", Queue: "keyed", Key: t.row.Key, Start: 1, End: 2, Answer: t.id})
	}},
	{dedupe, "a submit joins a task with another key", func(f *forger) {
		t := f.smooth(1, "keyed")[0]
		f.add(&task{id: "new"}, record{Op: "submit", Queue: "keyed", Key: "other", Start: 1, End: late, Answer: t.id})
	}},
}

func expect(t *testing.T, v verdict, broken ...rule) {
	t.Helper()
	if got := slices.Sorted(maps.Keys(v.Violations)); !slices.Equal(got, broken) {
		t.Fatalf("broken rules: %v, expected: %v", v.Examples, broken)
	}
}

// RDQ_TEST_HISTORY names the history of a real run, which then takes the place of the small one.
func TestEachCorruptionBreaksExactlyItsRule(t *testing.T) {
	records := good()
	if folder := os.Getenv("RDQ_TEST_HISTORY"); folder != "" {
		var err error
		if records, err = read(folder); err != nil {
			t.Fatal(err)
		}
	}
	expect(t, check(records, time.Hour))
	for _, c := range corruptions {
		t.Run(c.name, func(t *testing.T) {
			f := &forger{T: t}
			for _, r := range records {
				clone := *r
				f.records = append(f.records, &clone)
			}
			f.history = group(f.records)
			c.corrupt(f)
			expect(t, check(f.records, time.Hour), c.breaks)
		})
	}
}

func TestOnlyAPurgeExplainsAMissingTask(t *testing.T) {
	submit := &record{Op: "submit", Task: "gone", Answer: "gone", End: 1}
	expect(t, check(append(good(), submit, &record{Op: "purge", Task: "gone", Answer: "yes"}), time.Hour))
	expect(t, check(append(good(), submit, &record{Op: "purge", Task: "gone", Answer: "no"}), time.Hour), lostSubmit)
	expect(t, check(append(good(), &record{Op: "purge", Task: "eventful", Answer: "yes"}), time.Hour), fromNowhere)
}

func TestARaceMayLeaveAKeyWithTwoLiveTasks(t *testing.T) {
	submit := func(id string, start, end int64) *record {
		return &record{Op: "submit", Task: id, Queue: "keyed", Key: "k", Start: start, End: end, Answer: id}
	}
	cancel := &record{Op: "cancel", Task: "b", Start: 3, Answer: unknown}
	expect(t, check(append(good(), submit("b", 1, 3), submit("c", 2, 4)), time.Hour))
	expect(t, check(append(good(), submit("b", 1, 2), submit("c", 4, 5), cancel), time.Hour))
}

func TestARevertTakesBackOnlyALifeWithoutAttempts(t *testing.T) {
	// The task dies, a run sends it, and a second redrive finds it live.
	story := func(life int32, more ...record) (all []*record) {
		for _, r := range append(more,
			record{Op: "submit", Start: 1, End: 2, Answer: "a"},
			record{Op: "attempt", Attempt: 1, Start: 3, End: 4, Outcome: "FAILED"},
			record{Op: "redrive", Start: 5, End: 6, Answer: "yes", Life: 1},
			record{Op: "cancel", Start: 7, End: 8, Answer: "yes"},
			record{Op: "bulk", Start: 10, End: 11},
			record{Op: "redrive", Start: 12, End: 13, Answer: "no"},
			record{Op: "task", Life: life, Outcome: "DEAD"},
		) {
			r.Task = "a"
			all = append(all, &r)
		}
		return all
	}
	revert := record{Op: "revert", Start: 20, End: 21, Answer: "yes"}
	failure := record{Op: "attempt", Attempt: 2, Life: 2, Start: 14, End: 15, Outcome: "FAILED"}
	retry := record{Op: "report", Attempt: 2, Start: 15, End: 16, Outcome: "FAILED", Answer: "PENDING"}
	stillLive := record{Op: "redrive", Start: 30, End: 31, Answer: "no"}

	expect(t, check(story(1, revert), time.Hour))
	expect(t, check(story(1), time.Hour), twoHolders)
	expect(t, check(story(2, revert), time.Hour), twoHolders)
	expect(t, check(story(1, revert, stillLive), time.Hour), twoHolders)

	expect(t, check(story(2, failure, retry, revert), time.Hour))
	expect(t, check(story(2, failure, retry), time.Hour), twoHolders)
	expect(t, check(story(1, failure, retry, revert), time.Hour), twoHolders)
}

func TestRecoveryAddsAttemptsOnlyWhereItMay(t *testing.T) {
	// The task spends its budget of two, is probed in vain, and may be probed again.
	type story struct {
		setting, row, event *record
		attempts            []*record
		more                []*record
	}
	succeeds := func(s *story) {
		s.row.Outcome, s.row.Reason = "SUCCEEDED", ""
		s.more = append(s.more,
			&record{Op: "end", Attempt: 4, End: 41, Outcome: "SUCCEEDED"},
			&record{Op: "attempt", Attempt: 4, Start: 40, End: 42, Outcome: "SUCCEEDED"})
	}
	thenSucceeds := func(change func(*story)) func(*story) { return func(s *story) { change(s); succeeds(s) } }
	meets := func(call record) func(*story) {
		call.Start, call.End, call.Answer = 35, 36, "yes"
		return func(s *story) { s.more = append(s.more, &call) }
	}
	for name, c := range map[string]struct {
		change func(*story)
		breaks []rule
	}{
		"it is put back":             {func(*story) {}, nil},
		"it is recovered":            {succeeds, nil},
		"it is cancelled while out":  {meets(record{Op: "cancel"}), nil},
		"the queue does not recover": {func(s *story) { s.setting.Queue = "other" }, []rule{forbidden}},
		"it died before the setting": {func(s *story) { s.setting.Start, s.event.End = 25, 24 }, []rule{forbidden}},
		"it was buried just after":   {func(s *story) { s.setting.Start = 23 }, nil},
		"its event is still held":    {func(s *story) { s.event.Life = 1 }, nil},
		"it is sent after its event": {thenSucceeds(func(s *story) { s.event.End = 33 }), []rule{forbidden}},
		"its last attempt vanished":  {func(s *story) { s.attempts[1].Outcome = "LEASE_EXPIRED" }, nil},
		"it died of its crashes":     {func(s *story) { s.attempts[0].Outcome, s.attempts[1].Outcome = "LEASE_EXPIRED", "LEASE_EXPIRED" }, []rule{forbidden}},
		"its probe vanished once":    {thenSucceeds(func(s *story) { s.attempts[2].Outcome = "LEASE_EXPIRED" }), nil},
		"its probe failed for good":  {thenSucceeds(func(s *story) { s.attempts[2].Class = "PERMANENT" }), []rule{forbidden}},
		"it was archived":            {thenSucceeds(meets(record{Op: "archive"})), []rule{forbidden}},
		"it was cancelled":           {thenSucceeds(meets(record{Op: "cancel"})), []rule{twoHolders}},
		"it gets a new budget":       {func(s *story) { s.attempts[2].Extra = false }, []rule{budget}},
		"a probe spends its budget":  {func(s *story) { s.attempts[1].Extra = true; s.attempts[2].Extra = true }, []rule{budget}},
		"it has a new time of death": {func(s *story) { s.row.End = 32 }, []rule{secondDeath}},
		"it has a second event":      {func(s *story) { again := *s.event; s.more = append(s.more, &again) }, []rule{secondDeath}},
	} {
		t.Run(name, func(t *testing.T) {
			s := story{
				setting: &record{Op: "recover", Start: 1},
				row:     &record{Op: "task", Outcome: "DEAD", Reason: "EXHAUSTED", End: 22},
				event:   &record{Op: "death", Reason: "EXHAUSTED", End: 50},
			}
			for n := range int32(3) {
				at := int64(10 + 10*n)
				s.attempts = append(s.attempts, &record{Op: "attempt", Attempt: n + 1, Start: at, End: at + 2, Outcome: "FAILED", Extra: n == 2})
			}
			c.change(&s)
			all := slices.Concat(s.attempts, s.more, []*record{
				s.setting, s.row, s.event, {Op: "queue", Budget: 2}, {Op: "submit", Start: 2, End: 3, Answer: "a"},
			})
			for _, r := range all {
				r.Task = "a"
			}
			expect(t, check(all, time.Hour), c.breaks...)
		})
	}
}

func TestASearchThatRunsOutOfTimeIsAViolation(t *testing.T) {
	records := []*record{
		{Op: "submit", Task: "a", Answer: "a"}, {Op: "task", Task: "a", Outcome: "SUCCEEDED"},
	}
	for range 60 { // each subset of them is tried
		records = append(records, &record{Op: "renew", Task: "a", Attempt: 1, End: late, Answer: "no"})
	}
	expect(t, check(records, time.Millisecond), undecided)
}

func TestOnlyATornLastLineIsForgiven(t *testing.T) {
	const submit = `{"op": "submit"}` + "\n"
	for text, problem := range map[string]string{
		submit + `{"op": "be`:           "",
		`{"op": "be` + "\n" + submit:    "a.jsonl:1: ",
		submit + `{"op": "bgn"}` + "\n": "a.jsonl:2: no such op",
		"":                              "no history",
	} {
		folder := t.TempDir()
		if err := os.WriteFile(filepath.Join(folder, "a.jsonl"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := read(folder); (err == nil) != (problem == "") || err != nil && !strings.Contains(err.Error(), problem) {
			t.Errorf("%q: %v", text, err)
		}
	}
}
