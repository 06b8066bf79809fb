// Package rdq submits and works the tasks of rdq, a retry engine and dead-letter queue inside
// PostgreSQL. Every rule is in the database: this package has no backoff and no state.
//
// A payload is a type that names its handler:
//
//	type Charge struct{ Order int `json:"order"` }
//
//	func (Charge) Kind() string { return "charge" }
//
// A [Client] submits it, usually in the transaction that gives rise to the work:
//
//	client.SubmitTx(ctx, tx, Charge{42}, &rdq.SubmitOpts{Queue: "payments", Lane: "acme"})
//
// A [Worker] runs the handlers, each task at least once:
//
//	rdq.Handle(handlers, func(ctx context.Context, task *rdq.Task[Charge]) error {
//		return bank.Charge(ctx, task.Payload.Order)
//	})
//
// A handler fails by returning an error or by panicking. [Transient], [Permanent] and [Ambiguous]
// give the class of an error, and [Describe] tells what the history will say about it.
package rdq

// Version is the version of rdq that this package belongs to.
const Version = "0.8.0"

// The rdq.revision() of this SDK, which a worker needs at its start.
const neededRevision = 46
