package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
)

// A handler fails by returning an error, or by panicking. Its context is cancelled if the task is lost.
type handler func(ctx context.Context, payload []byte) error

var handlers = map[string]handler{"charge": charge, "fetch": fetch}

func charge(_ context.Context, payload []byte) error {
	var task struct{ Order int }
	if err := json.Unmarshal(payload, &task); err != nil {
		return err
	}
	fmt.Println("charged order", task.Order)
	return nil
}

// fetch is for rdq-runner certify-worker.
func fetch(ctx context.Context, payload []byte) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, string(payload), nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && string(body) != "ok" {
		return errors.New(string(body))
	}
	return err
}
