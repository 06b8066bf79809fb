// Package peer is the process of a contender in Go: what peer_process.py is for Python, but only for
// drains. It does what lines of JSON on its standard input say, and answers each with one.
package peer

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sys/unix"
)

// NoOp is the payload of every task.
type NoOp struct {
	Payload string `json:"payload"`
}

// Kind names the handler, for River and for rdq.
func (NoOp) Kind() string { return "no_op" }

// Contender is what a library does for each command.
type Contender struct {
	Install    func(ctx context.Context, pool *pgxpool.Pool) error // nil if the benchmark does it
	SubmitMany func(ctx context.Context, pool *pgxpool.Pool, payloads []NoOp) error
	Work       func(ctx context.Context, pool *pgxpool.Pool, concurrency int) error // starts it, and returns
}

var count, first atomic.Int64

// Execute does a task.
func Execute() {
	if count.Add(1) == 1 {
		// The clock of Python's monotonic_ns.
		var now unix.Timespec
		must(unix.ClockGettime(unix.CLOCK_MONOTONIC, &now))
		first.Store(now.Nano())
	}
}

// Serve does what each line says until there is no more.
func Serve(contender Contender) {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, "pool_max_conns=10")
	must(err)
	commands, answers := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		must(answers.Encode(map[string]int64{"count": count.Load(), "first": first.Load()}))
		var command struct {
			Do                        string
			Count, Batch, Concurrency int
		}
		err := commands.Decode(&command)
		if err == io.EOF {
			return
		}
		must(err)
		switch command.Do {
		case "install":
			must(contender.Install(ctx, pool))
		case "connect":
			must(pool.Ping(ctx))
		case "submit_many":
			for n := 0; n < command.Count; n += command.Batch {
				must(contender.SubmitMany(ctx, pool, payloads(n, min(n+command.Batch, command.Count))))
			}
		case "work":
			must(contender.Work(ctx, pool, command.Concurrency))
		case "executed":
		default:
			log.Fatalf("a contender in Go cannot %s", command.Do)
		}
	}
}

// payloads returns texts of 200 bytes, which begin with their numbers.
func payloads(from, to int) (all []NoOp) {
	for n := from; n < to; n++ {
		all = append(all, NoOp{fmt.Sprintf("%012d %s", n, strings.Repeat("x", 187))})
	}
	return all
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
