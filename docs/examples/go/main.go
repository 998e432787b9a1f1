// Publishes 10,000 orders and a reminder, then handles them until Ctrl-C or SIGTERM.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc"

	"example.com/orders/sybline/mq"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the program at once
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	addresses := strings.Split("localhost:2221,localhost:2222,localhost:2223", ",")
	broker, err := login(addresses, "sybline", os.Getenv("SYB_PASSWORD"))
	if err != nil {
		return err
	}
	defer broker.close()
	err = broker.call(func(ctx context.Context, member *grpc.ClientConn) error {
		queue := &mq.QueueInfo{RoutingKey: "orders", Name: "orders", Size: 100_000, RetryLimit: 3, HasDLQueue: true}
		_, err := mq.NewMQEndpointsClient(member).CreateQueue(ctx, queue)
		return err
	})
	if err != nil {
		return err
	}

	publisher := newPublisher(broker)
	var orders [][]byte
	for number := range 100 {
		orders = append(orders, fmt.Appendf(nil, "order %d", number))
	}
	var callers sync.WaitGroup
	failures := make([]error, 100)
	for caller := range failures {
		callers.Go(func() { _, failures[caller] = publisher.publish(ctx, "orders", orders, Options{}) })
	}
	callers.Wait()
	if err := errors.Join(failures...); err != nil {
		return err
	}
	fmt.Println("published 10000")

	options := Options{Headers: map[string]string{"customer": "acme"}, Delay: 2 * time.Second, UniqueKey: "remind acme"}
	for range 2 {
		isStored, err := publisher.publish(ctx, "orders", [][]byte{[]byte("reminder")}, options)
		if err != nil {
			return err
		}
		fmt.Println("reminder stored:", isStored)
	}

	var handled atomic.Int64
	return broker.consume(ctx, "orders", func(body []byte, headers map[string]string) error {
		if customer := headers["customer"]; customer != "" {
			fmt.Printf("%s for %s\n", body, customer)
		} else if count := handled.Add(1); count%1_000 == 0 {
			fmt.Println("handled", count)
		}
		return nil // returning an error nacks the message
	})
}
