//go:build ignore

// Publishes and consumes with the example's files until its input ends, and prints what happens.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"example.com/orders/sybline"
)

func main() {
	ctx, stop := context.WithCancel(context.Background())
	go func() { io.Copy(io.Discard, os.Stdin); stop() }()
	broker, err := Login(ctx, strings.Split(os.Getenv("ADDRESSES"), ","), "sybline", os.Getenv("SYB_PASSWORD"))
	if err != nil {
		log.Fatal(err)
	}
	var callers sync.WaitGroup
	for caller, key := range strings.Fields("nowhere" + strings.Repeat(" jobs", 6)) {
		callers.Go(func() {
			for number := 0; ctx.Err() == nil; number++ {
				body, outcome := fmt.Sprintf("%d-%d", caller, number), "confirmed"
				message := &sybline.PublishMessageRequest{RoutingKey: key, Body: []byte(body)}
				if err := broker.Publish(context.Background(), message); err != nil {
					outcome = "failed"
				}
				fmt.Println(outcome, body)
				time.Sleep(100 * time.Millisecond)
			}
		})
	}
	err = broker.Consume(ctx, "jobs", func(body []byte, _ map[string]string) error {
		fmt.Println("started", string(body))
		switch string(body) {
		case "bad":
			return errors.New("a bad job")
		case "long":
			<-ctx.Done()
		}
		time.Sleep(50 * time.Millisecond)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	callers.Wait()
}
