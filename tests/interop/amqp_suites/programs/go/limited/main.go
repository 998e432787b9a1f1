// Limited is the Go program of tests/frameworks/flow_control/clients.py. It sends its arguments as jobs, or else it is a worker.
package main

import (
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

func main() {
	urls := strings.Fields(os.Getenv("AMQP_URLS"))
	if len(os.Args) > 1 {
		check(connected(urls[0], send))
		return
	}
	for attempt := 0; ; attempt++ {
		log.Println("disconnected:", connected(urls[attempt%len(urls)], consume))
		time.Sleep(200 * time.Millisecond)
	}
}

func connected(url string, use func(*amqp.Channel) error) error {
	connection, err := amqp.Dial(url)
	if err != nil {
		return err
	}
	defer connection.Close()
	channel, err := connection.Channel()
	if err != nil {
		return err
	}
	if _, err := channel.QueueDeclare("jobs", true, false, false, false, nil); err != nil {
		return err
	}
	return use(channel)
}

func send(channel *amqp.Channel) error {
	check(channel.Tx())
	for _, job := range os.Args[1:] {
		headers := amqp.Table{"x-sybline-group": strings.Fields(job)[1]}
		check(channel.Publish("", "jobs", false, false, amqp.Publishing{Body: []byte(job), Headers: headers}))
	}
	return channel.TxCommit()
}

// consume has no prefetch and starts every job at once, so only the broker limits it.
func consume(channel *amqp.Channel) error {
	deliveries, err := channel.Consume("jobs", "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	for delivery := range deliveries {
		go work(delivery)
	}
	return amqp.ErrClosed
}

func work(delivery amqp.Delivery) {
	job, start := strings.Fields(string(delivery.Body)), now()
	length, err := time.ParseDuration(job[2] + "s")
	check(err)
	time.Sleep(length)
	file, err := os.OpenFile("runs", os.O_APPEND|os.O_WRONLY, 0)
	check(err)
	_, err = fmt.Fprintf(file, "%s %s %f %f\n", job[0], job[1], start, now())
	check(err)
	check(file.Close())
	if err := delivery.Ack(false); err != nil {
		log.Println("the job will be redelivered:", err)
	}
}

func now() float64 { return float64(time.Now().UnixMicro()) / 1e6 }

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
