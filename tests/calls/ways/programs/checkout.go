// The contract's application in Go. See way.py for what it does, and program.py for its jobs.
package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"rdq"
)

// Order is the payload of either release.
type Order interface {
	rdq.Payload
	empty()
}

type firstOrder struct {
	Order int      `json:"order"`
	Items []string `json:"items"`
}

func (firstOrder) Kind() string { return "charge" }
func (o firstOrder) empty()     { clear(o.Items) }

type nextOrder struct {
	firstOrder
	Currency string `json:"currency"`
}

var job struct {
	Database, Partner               string
	Timeout                         int
	IsNextRelease, HoldsConnections bool
	Orders                          []firstOrder
}

var (
	guards  *rdq.Client[pgx.Tx]
	timeout time.Duration
)

func charge(ctx context.Context, id string, order Order) error {
	body := must(json.Marshal(order))
	order.empty()
	request := must(http.NewRequestWithContext(ctx, "POST", job.Partner, bytes.NewReader(body)))
	request.Header.Set("Idempotency-Key", id)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusBadRequest {
		return rdq.HTTPResponseError(response.StatusCode, response.Header, nil)
	}
	return nil
}

func pay(ctx context.Context, id string, order Order) (isDone bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	stored, err := guards.Guard(ctx, order, &rdq.SubmitOpts{ID: id}, func(ctx context.Context) error {
		return charge(ctx, id, order)
	})
	return stored == nil && err == nil, err
}

func retry[T Order](ctx context.Context, task *rdq.Task[T]) error {
	_, err := pay(ctx, task.ID, task.Payload)
	return err
}

func serve(ctx context.Context, pool *pgxpool.Pool, given firstOrder) string {
	if job.HoldsConnections {
		defer must(pool.Acquire(ctx)).Release()
	}
	var order Order = given
	if job.IsNextRelease {
		order = nextOrder{given, "EUR"}
	}
	switch isDone, err := pay(ctx, newUUID(), order); {
	case err != nil:
		return err.Error()
	case isDone:
		return "done"
	}
	return "stored"
}

func work(ctx context.Context, pool *pgxpool.Pool, input *bufio.Scanner) error {
	handlers := &rdq.Handlers{}
	if job.IsNextRelease {
		rdq.Handle(handlers, retry[nextOrder])
	} else {
		rdq.Handle(handlers, retry[firstOrder])
	}
	ctx, stop := context.WithCancel(ctx)
	go func() { input.Scan(); stop() }()
	return must(rdq.NewWorker(pool, &rdq.WorkerConfig{Queues: []string{"payments"}, Handlers: handlers})).Run(ctx)
}

func run(ctx context.Context, url string, input *bufio.Scanner) error {
	own, err := pgxpool.New(ctx, url)
	if err != nil {
		return err
	}
	defer own.Close()
	guards = rdq.NewClient(own, &rdq.Config{Queue: "payments"})

	pool := must(pgxpool.New(ctx, url))
	defer pool.Close()
	if job.Orders == nil {
		check(work(ctx, pool, input))
	}
	answers := make([]string, len(job.Orders))
	var requests sync.WaitGroup
	for i, order := range job.Orders {
		requests.Go(func() { answers[i] = serve(ctx, pool, order) })
	}
	requests.Wait()
	return json.NewEncoder(os.Stdout).Encode(answers)
}

func main() {
	for input := bufio.NewScanner(os.Stdin); input.Scan(); job.Orders = nil {
		check(json.Unmarshal(input.Bytes(), &job))
		timeout = time.Duration(job.Timeout) * time.Second
		check(run(context.Background(), job.Database, input))
	}
}

func newUUID() string {
	var b [16]byte
	rand.Read(b[:])
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
