package main

import (
	"context"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	durable    = "workers"
	pendingMax = 20_000
)

// jetStreamClient uses a stream that drops what is acked, and one pull consumer that all workers share.
// JetStream has no dead-lettering.
type jetStreamClient struct{}

func openJetStream(address string) (*nats.Conn, jetstream.JetStream, error) {
	options := []nats.Option{nats.NoReconnect(), nats.Timeout(callTimeout)}
	if secure != nil {
		options = append(options, nats.Secure(secure))
	}
	connection, err := nats.Connect("nats://"+address, options...)
	if err != nil {
		return nil, nil, err
	}
	streams, err := jetstream.New(connection, jetstream.WithDefaultTimeout(callTimeout))
	return connection, streams, err
}

func (jetStreamClient) declare(address, queue string) error {
	connection, streams, err := openJetStream(address)
	if err != nil {
		return err
	}
	defer connection.Close()
	ctx := context.Background()
	if *streamStart != "" {
		_, err = streams.CreateOrUpdateStream(ctx, jetstream.StreamConfig{Name: queue, Replicas: 3, MaxAge: messageTTL})
		return err
	}
	if _, err := streams.Consumer(ctx, queue, durable); err == nil {
		return nil
	}
	stream, err := streams.CreateStream(ctx, jetstream.StreamConfig{
		Name: queue, Replicas: 3, Retention: jetstream.WorkQueuePolicy, MaxAge: messageTTL,
	})
	if err != nil {
		return err
	}
	_, err = stream.CreateConsumer(ctx, jetstream.ConsumerConfig{
		Durable: durable, AckWait: 5 * time.Minute, MaxAckPending: pendingMax, MaxWaiting: pendingMax, MaxDeliver: maxAttempts,
	})
	return err
}

func (jetStreamClient) publisher(address, queue string) (func([]byte) error, error) {
	connection, streams, err := openJetStream(address)
	return func(body []byte) error {
		message := &nats.Msg{Subject: queue, Data: body, Header: nats.Header{}}
		for name, value := range newHeaders() { // not Nats-Msg-Id, which would also ask for deduplication
			message.Header.Set(name, value)
		}
		_, err := streams.PublishMsg(context.Background(), message)
		if err != nil {
			connection.Close()
		}
		return err
	}, err
}

func findConsumer(streams jetstream.JetStream, queue string) (jetstream.Consumer, error) {
	if *streamStart == "" {
		return streams.Consumer(context.Background(), queue, durable)
	}
	stream, err := streams.Stream(context.Background(), queue)
	if err != nil {
		return nil, err
	}
	// With DeliverNewPolicy, some of a hundred new consumers miss the first messages.
	starts := map[string]uint64{"first": 1, "next": stream.CachedInfo().State.LastSeq + 1}
	return stream.OrderedConsumer(context.Background(), jetstream.OrderedConsumerConfig{
		DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: starts[*streamStart],
	})
}

func (jetStreamClient) consume(address, queue string, subscribed func(), handle func([]byte) bool) error {
	connection, streams, err := openJetStream(address)
	if err != nil {
		return err
	}
	defer connection.Close()
	consumer, err := findConsumer(streams, queue)
	if err != nil {
		return err
	}
	messages, err := consumer.Messages(jetstream.PullMaxMessages(*prefetch))
	if err != nil {
		return err
	}
	subscribed()
	for {
		message, err := messages.Next()
		if err != nil {
			return err
		}
		if !handle(message.Data()) {
			select {} // Next would pull another message, whether or not this one is acked
		}
		if *streamStart != "" {
			continue // an ordered consumer has no acks
		}
		if err := message.Ack(); err != nil {
			return err
		}
	}
}
