// Publishes 10,000 orders, then handles orders until Ctrl-C or SIGTERM.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	"example.com/orders/sybline"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	broker, err := connect(ctx, "localhost:2221", "sybline", os.Getenv("SYB_PASSWORD"))
	if err != nil {
		return err
	}
	defer broker.close()
	queue := &sybline.QueueInfo{RoutingKey: "orders", Name: "orders", Size: 100_000, RetryLimit: 3, HasDLQueue: true}
	if _, err := broker.calls.CreateQueue(broker.signed(ctx), queue); err != nil {
		return err
	}

	var orders [][]byte
	for number := range 10_000 {
		orders = append(orders, fmt.Appendf(nil, "order %d", number))
	}
	publisher := newPublisher(broker)
	if err := publisher.publish(ctx, "orders", orders); err != nil {
		return err
	}
	fmt.Println("published", len(orders))

	handled := 0
	return broker.consume(ctx, "orders", func(order []byte) error {
		handled++
		if handled%1_000 == 0 {
			fmt.Println("handled", handled)
		}
		return nil // returning an error nacks the message
	})
}
