package main

import (
	"context"
	"errors"

	amqp "github.com/rabbitmq/amqp091-go"
)

var errRefused = errors.New("RabbitMQ did not confirm a message")

type rabbitMQProgram struct {
	connection *amqp.Connection
	channel    *amqp.Channel
	queue      string
}

func connectRabbitMQ(address, queue string) (program, error) {
	connection, err := amqp.DialTLS(address, secure) // the URL's scheme decides about TLS
	if err != nil {
		return nil, err
	}
	channel, err := connection.Channel()
	if err != nil {
		return nil, err
	}
	return &rabbitMQProgram{connection, channel, queue}, errors.Join(channel.Confirm(false), channel.Qos(prefetch, 0, false))
}

func (p *rabbitMQProgram) send(body []byte) (*amqp.DeferredConfirmation, error) {
	return p.channel.PublishWithDeferredConfirm("", p.queue, true, false,
		amqp.Publishing{DeliveryMode: amqp.Persistent, Body: body})
}

func wait(confirmation *amqp.DeferredConfirmation) error {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	if confirmed, err := confirmation.WaitContext(ctx); err != nil || !confirmed {
		return errors.Join(errRefused, err)
	}
	return nil
}

func (p *rabbitMQProgram) publish(body []byte) error {
	confirmation, err := p.send(body)
	if err != nil {
		return err
	}
	return wait(confirmation)
}

func (p *rabbitMQProgram) publishMany(next func() []byte) error {
	sent, result := make(chan *amqp.DeferredConfirmation, unconfirmed), make(chan error, 1)
	go func() {
		var failed error
		for confirmation := range sent {
			if failed == nil {
				failed = wait(confirmation)
			}
		}
		result <- failed
	}()
	var failed error
	for body := next(); body != nil && failed == nil; body = next() {
		var confirmation *amqp.DeferredConfirmation
		if confirmation, failed = p.send(body); failed == nil {
			sent <- confirmation
		}
	}
	close(sent)
	return errors.Join(failed, <-result)
}

func (p *rabbitMQProgram) consume(handle func(body []byte) bool) error {
	messages, err := p.channel.Consume(p.queue, "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	for message := range messages {
		goesOn := handle(message.Body)
		if err := message.Ack(false); err != nil {
			return err
		}
		if !goesOn {
			return p.channel.Close() // the node takes what comes on a channel in its order, so it has all acks then
		}
	}
	return errors.New("RabbitMQ ended the consumer")
}

func (p *rabbitMQProgram) close() { _ = p.connection.Close() }
