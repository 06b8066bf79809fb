// Command client submits a task twice with one key, reads it, and reads the details of an error.
// The test generates the package rdqv1 beside it.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"client/rdqv1"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	address, token, queue := os.Args[1], os.Args[2], os.Args[3]
	connection := must(grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy()))
	defer connection.Close()
	tasks := rdqv1.NewTaskServiceClient(connection)
	ctx := metadata.AppendToOutgoingContext(context.Background(), "authorization", "Bearer "+token)

	request := &rdqv1.SubmitRequest{
		Queue:          queue,
		Task:           &rdqv1.NewTask{Handler: "charge", Payload: []byte{0, 255}},
		IdempotencyKey: "charge-42",
	}
	first, second := must(tasks.Submit(ctx, request)), must(tasks.Submit(ctx, request))
	task := must(tasks.GetTask(ctx, &rdqv1.GetTaskRequest{TaskId: second.GetTaskId()}))
	fmt.Println(first.GetOutcome(), second.GetOutcome(), task.GetStatus())

	request.Task.Payload = nil
	_, err := tasks.Submit(ctx, request)
	refusal := status.Convert(err)
	fmt.Println(refusal.Code(), refusal.Details()[0].(*errdetails.ErrorInfo).GetReason())
}
