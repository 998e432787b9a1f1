// Publishes 100 orders and a reminder, then handles them until Ctrl-C or SIGTERM.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"

	"example.com/orders/sybline"
	"example.com/orders/sybline/mq"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the program at once

	addresses := strings.Split("localhost:2221,localhost:2222,localhost:2223", ",")
	broker, err := Login(ctx, addresses, "sybline", os.Getenv("SYB_PASSWORD"))
	check(err)
	queue := &mq.QueueInfo{RoutingKey: "orders", Name: "orders", Size: 100_000, RetryLimit: 3}
	check(broker.Call(ctx, mq.MQEndpoints_CreateQueue_FullMethodName, queue, &mq.Status{}))

	var callers sync.WaitGroup
	for n := range 100 {
		order := &sybline.PublishMessageRequest{RoutingKey: "orders", Body: fmt.Appendf(nil, "order %d", n)}
		callers.Go(func() { check(broker.Publish(ctx, order)) })
	}
	callers.Wait()

	reminder := &sybline.PublishMessageRequest{
		RoutingKey:  "orders",
		Body:        []byte("reminder"),
		Headers:     &sybline.Headers{Texts: map[string]string{"customer": "acme"}},
		DelayMs:     2_000,
		UniqueKey:   "remind acme",
		UniqueUntil: "ack",
	}
	check(broker.Publish(ctx, reminder))
	check(broker.Publish(ctx, reminder)) // dropped, because its unique key is taken

	check(broker.Consume(ctx, "orders", func(body []byte, headers map[string]string) error {
		fmt.Println("handled", string(body), headers)
		return nil // returning an error nacks the message
	}))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
