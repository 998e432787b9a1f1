package main

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const callTimeout = 10 * time.Second

type jetStreamProgram struct {
	connection *nats.Conn
	stream     jetstream.JetStream
	queue      string
	failed     *atomic.Pointer[error] // of messages that were sent without waiting
}

func connectJetStream(address, queue string) (program, error) {
	var options []nats.Option
	if secure != nil {
		options = append(options, nats.Secure(secure))
	}
	connection, err := nats.Connect(address, options...)
	if err != nil {
		return nil, err
	}
	failed := &atomic.Pointer[error]{}
	stream, err := jetstream.New(connection,
		jetstream.WithPublishAsyncMaxPending(unconfirmed),
		jetstream.WithPublishAsyncErrHandler(func(_ jetstream.JetStream, _ *nats.Msg, err error) { failed.Store(&err) }))
	return &jetStreamProgram{connection, stream, queue, failed}, err
}

func (p *jetStreamProgram) publish(body []byte) error {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	_, err := p.stream.Publish(ctx, p.queue, body)
	return err
}

func (p *jetStreamProgram) publishMany(next func() []byte) error {
	for body := next(); body != nil; body = next() {
		if _, err := p.stream.PublishAsync(p.queue, body, jetstream.WithStallWait(callTimeout)); err != nil {
			return err
		}
	}
	<-p.stream.PublishAsyncComplete()
	if err := p.failed.Load(); err != nil {
		return *err
	}
	return nil
}

func (p *jetStreamProgram) consume(handle func(body []byte) bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	consumer, err := p.stream.CreateOrUpdateConsumer(ctx, p.queue, jetstream.ConsumerConfig{
		Durable: "workers", AckPolicy: jetstream.AckExplicitPolicy, AckWait: 5 * time.Minute, MaxAckPending: prefetch,
	})
	if err != nil {
		return err
	}
	messages, err := consumer.Messages(jetstream.PullMaxMessages(prefetch), jetstream.WithMessagesErrOnMissingHeartbeat(false))
	if err != nil {
		return err
	}
	defer messages.Stop()
	for {
		message, err := messages.Next()
		if err != nil {
			return err
		}
		if !handle(message.Data()) {
			last, cancel := context.WithTimeout(context.Background(), callTimeout)
			defer cancel()
			return message.DoubleAck(last) // the server takes acks in their order, so it has all then
		}
		if err := message.Ack(); err != nil {
			return err
		}
	}
}

func (p *jetStreamProgram) close() { p.connection.Close() }
