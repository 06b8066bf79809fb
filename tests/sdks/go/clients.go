// A worker that makes one call with the client that a task names. See test_outage_errors.py.
package main

import (
	"context"
	"errors"
	"log"
	"net/http"
	"net/smtp"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/sashabaranov/go-openai"

	"rdq"
)

type call struct {
	Client, URL, SQL string
	Seconds          int
}

func (call) Kind() string { return "call" }

func handle(ctx context.Context, task *rdq.Task[call]) error {
	c := task.Payload
	client := &http.Client{Timeout: time.Duration(c.Seconds) * time.Second}
	switch c.Client {
	case "aws":
		options := sqs.Options{
			BaseEndpoint: &c.URL, Region: "us-east-1", Credentials: aws.AnonymousCredentials{},
			HTTPClient: client, Retryer: aws.NopRetryer{},
		}
		_, err := sqs.New(options).ListQueues(ctx, nil)
		return err
	case "openai":
		config := openai.DefaultConfig("key")
		config.BaseURL, config.HTTPClient = c.URL, client
		_, err := openai.NewClientWithConfig(config).CreateEmbeddings(ctx, openai.EmbeddingRequest{Input: "tea"})
		return err
	case "http":
		_, err := client.Post(c.URL, "text/plain", nil)
		return err
	case "smtp":
		address := strings.TrimPrefix(c.URL, "smtp://")
		return smtp.SendMail(address, nil, "shop@shop.example", []string{"ann@shop.example"}, []byte("tea"))
	case "pgx":
		connection, err := pgx.Connect(ctx, c.URL)
		if err != nil {
			return err
		}
		defer connection.Close(ctx)
		_, err = connection.Exec(ctx, c.SQL)
		return err
	}
	return errors.New("no such client")
}

func main() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	handlers := &rdq.Handlers{}
	rdq.Handle(handlers, handle)
	worker, err := rdq.NewWorker(pool, &rdq.WorkerConfig{Queues: []string{"q"}, Handlers: handlers})
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(worker.Run(ctx))
}
