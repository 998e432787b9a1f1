package main

import (
	"context"
	"errors"
	"net/url"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

type rabbitMQClient struct{}

func openChannel(address string) (*amqp.Connection, *amqp.Channel, error) {
	target := url.URL{Scheme: "amqp", User: url.UserPassword(*user, *password), Host: address, Path: "/"}
	if secure != nil {
		target.Scheme = "amqps"
	}
	connection, err := amqp.DialConfig(target.String(), amqp.Config{Vhost: *vhost, Heartbeat: time.Minute, TLSClientConfig: secure})
	if err != nil {
		return nil, nil, err
	}
	channel, err := connection.Channel()
	if err != nil {
		connection.Close()
	}
	return connection, channel, err
}

func (rabbitMQClient) declare(address, queue string) error {
	connection, channel, err := openChannel(address)
	if err != nil {
		return err
	}
	defer connection.Close()
	if *streamStart != "" {
		_, err = channel.QueueDeclare(queue, true, false, false, false, amqp.Table{"x-queue-type": "stream", "x-max-age": "1D"})
		return err
	}
	_, err = channel.QueueDeclare(queue, true, false, false, false, amqp.Table{
		"x-queue-type": "quorum", "x-dead-letter-exchange": deadLetterExchange,
		"x-delivery-limit": maxAttempts - 1, "x-message-ttl": messageTTL.Milliseconds(),
	})
	return err
}

func (rabbitMQClient) publisher(address, queue string) (func([]byte) error, error) {
	connection, channel, err := openChannel(address)
	if err != nil {
		return nil, err
	}
	return func(body []byte) error {
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		defer cancel()
		id, traceparent := newIDs()
		headers := amqp.Table{"traceparent": traceparent, "event": eventType}
		if *job != "" {
			headers["task"] = *job
		}
		sent, err := channel.PublishWithDeferredConfirm("", queue, true, false, amqp.Publishing{
			DeliveryMode: amqp.Persistent, Body: body, MessageId: id, ContentType: contentType, Headers: headers,
		})
		if err == nil {
			var confirmed bool
			if confirmed, err = sent.WaitContext(ctx); err == nil && !confirmed {
				err = errors.New("RabbitMQ did not confirm a message")
			}
		}
		if err != nil {
			connection.Close()
		}
		return err
	}, channel.Confirm(false)
}

func (rabbitMQClient) consume(address, queue string, subscribed func(), handle func([]byte) bool) error {
	connection, channel, err := openChannel(address)
	if err != nil {
		return err
	}
	defer connection.Close()
	if err := channel.Qos(*prefetch, 0, false); err != nil {
		return err
	}
	arguments := amqp.Table{}
	if *streamStart != "" {
		arguments["x-stream-offset"] = *streamStart
	}
	messages, err := channel.Consume(queue, "", false, false, false, false, arguments)
	if err != nil {
		return err
	}
	subscribed()
	for message := range messages {
		if handle(message.Body) {
			if err := message.Ack(false); err != nil {
				return err
			}
		}
	}
	return errors.New("RabbitMQ ended the consumer")
}
