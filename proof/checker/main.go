// Checker decides whether a history of clients' calls and rdq's final tables fit the contract.
//
//	checker FOLDER
//
// It reads each *.jsonl of the folder, prints a verdict as JSON, and exits with 1 if a rule is
// broken, or with 2 if it cannot read. It shares no code with rdq.
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"runtime/debug"
	"time"
)

func main() {
	if len(os.Args) != 2 {
		fail("usage: checker FOLDER")
	}
	debug.SetGCPercent(40) // nearly all that it allocates stays alive
	records, err := read(os.Args[1])
	if err != nil {
		fail(err)
	}
	verdict := check(records, time.Minute)
	if err := json.NewEncoder(os.Stdout).Encode(verdict); err != nil {
		fail(err)
	}
	if len(verdict.Violations) > 0 {
		os.Exit(1)
	}
}

func fail(reason any) {
	fmt.Fprintln(os.Stderr, "checker:", reason)
	os.Exit(2)
}
