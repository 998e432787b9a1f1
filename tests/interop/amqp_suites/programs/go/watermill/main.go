// Watermill's durable queue, with confirms. ../../events.py describes how it talks to the checker.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func record(kind string, value any) {
	file := must(os.OpenFile("events", os.O_APPEND|os.O_WRONLY, 0))
	defer file.Close()
	must(fmt.Fprintln(file, kind, value))
}

func exists(name string) bool {
	_, err := os.Stat(name)
	return err == nil
}

func consume(messages <-chan *message.Message) {
	for each := range messages {
		if !exists("killed") {
			time.Sleep(100 * time.Millisecond)
		}
		record("consumed", each.UUID)
		each.Ack()
	}
	record("error", "the subscription has ended")
}

func main() {
	topic, logger := os.Getenv("RUN_NAME"), watermill.NewStdLogger(false, false)
	config := amqp.NewDurableQueueConfig(os.Getenv("AMQP_URL"))
	config.Publish.ConfirmDelivery = true
	go consume(must(must(amqp.NewSubscriber(config, logger)).Subscribe(context.Background(), topic)))

	publisher, hasFailed := must(amqp.NewPublisher(config, logger)), false
	for number := 0; !exists("stop"); number++ {
		time.Sleep(5 * time.Millisecond)
		id := strconv.Itoa(number)
		record("sent", id)
		if publisher.Publish(topic, message.NewMessage(id, []byte(id))) != nil {
			hasFailed = true
			continue
		}
		record("confirmed", id)
		if hasFailed {
			hasFailed = false
			record("reconnected", "")
		}
	}
	// Close never returns if the broker hangs up right after its close-ok.
	if err := publisher.Close(); err != nil {
		record("error", err)
	}
	record("finished", "")
	select {}
}
