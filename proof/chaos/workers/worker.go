// The handler of __init__.py, on the Go SDK.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"rdq"
)

var history = must(os.OpenFile(os.Getenv("HISTORY"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644))

func work(_ context.Context, task *rdq.Task[[]byte]) error {
	record := func(op, outcome string) {
		must(fmt.Fprintf(history, `{"op":%q,"client":%q,"task":%q,"attempt":%d,"end":%d,"outcome":%q}`+"\n",
			op, os.Getenv("RDQ_NAME"), task.ID, task.AttemptNo, time.Now().UnixMicro(), outcome))
	}
	record("begin", "")
	milliseconds, script, _ := strings.Cut(string(task.Payload), ",")
	time.Sleep(time.Duration(must(strconv.Atoi(milliseconds))) * time.Millisecond)
	if task.AttemptNo > len(script) {
		record("end", "SUCCEEDED")
		return nil
	}
	record("end", "FAILED")
	if script[task.AttemptNo-1] == 'p' {
		return rdq.Permanent(errors.New("as planned"))
	}
	return rdq.Transient(errors.New("as planned"))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	handlers := &rdq.Handlers{}
	rdq.HandleRaw(handlers, "work", work)
	worker := must(rdq.NewWorker(must(pgxpool.New(context.Background(), os.Getenv("RDQ_DSN"))), &rdq.WorkerConfig{
		Queues:      strings.Fields(os.Getenv("RDQ_QUEUES")),
		Handlers:    handlers,
		Name:        os.Getenv("RDQ_NAME"),
		Concurrency: must(strconv.Atoi(os.Getenv("RDQ_CONCURRENCY"))),
	}))
	log.Fatal(worker.Run(context.Background()))
}
