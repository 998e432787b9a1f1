package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"example.com/orders/sybline"
)

const (
	frameBytes    = 256 << 10 // of bodies; members reject frames above 4 MiB
	frameMessages = 2_000
	framesAhead   = 8 // maximum unconfirmed frames in flight
)

// Publisher publishes with confirms, and its retries are deduplicated. Keep one for the program's lifetime.
type Publisher struct {
	broker  *Broker
	name    []byte                    // producer id, for deduplication
	last    uint64                    // last sequence number
	waiting []*sybline.PublishRequest // unconfirmed frames
	refused error
}

func newPublisher(broker *Broker) *Publisher {
	p := &Publisher{broker: broker}
	p.rename()
	return p
}

// rename switches to a new producer id, and renumbers the unconfirmed messages from 1.
func (p *Publisher) rename() {
	p.name, p.last = []byte(rand.Text()), 0
	for _, frame := range p.waiting {
		frame.Producer, frame.Sequence = p.name, p.last+1
		p.last += uint64(len(frame.Sizes))
	}
}

// publish returns nil when all messages are stored: fsynced on a majority of members. After an error it is unknown
// which of them are, and this publisher must not be used again.
func (p *Publisher) publish(ctx context.Context, key string, bodies [][]byte) error {
	var frame *sybline.PublishRequest
	for _, body := range bodies {
		if frame == nil || len(frame.Sizes) == frameMessages || len(frame.Bodies)+len(body) > frameBytes {
			frame = &sybline.PublishRequest{Producer: p.name, Sequence: p.last + 1, RoutingKeys: []string{key}}
			p.waiting = append(p.waiting, frame)
		}
		frame.Sizes = append(frame.Sizes, uint32(len(body)))
		frame.Bodies = append(frame.Bodies, body...)
		p.last++
	}
	for len(p.waiting) > 0 {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		err := p.send(ctx)
		if status.Code(err) == codes.Aborted { // members forget a producer that was idle for a day
			p.rename()
		}
		if err := p.broker.next(ctx, err); err != nil {
			return err
		}
	}
	refused := p.refused
	p.refused = nil
	return refused
}

// send opens a stream and sends every unconfirmed frame, unchanged, so that members can deduplicate it.
func (p *Publisher) send(ctx context.Context) error {
	ctx, cancel := context.WithCancel(p.broker.signed(ctx))
	defer cancel()
	stream, err := p.broker.streams.Publish(ctx)
	if err != nil {
		return err
	}
	for sent := 0; len(p.waiting) > 0; {
		if sent < min(len(p.waiting), framesAhead) && stream.Send(p.waiting[sent]) == nil {
			sent++
			continue
		}
		response, err := stream.Recv() // after a failed Send, this returns the reason
		if err == io.EOF {
			return nil // the member ended the stream, because it is shutting down or the connection is old
		}
		if err != nil {
			return err
		}
		for _, each := range response.Refusals { // the other messages of the frame are stored
			p.refused = errors.Join(p.refused, fmt.Errorf("%d messages are not stored: %s", each.Count, each.Text))
		}
		for sent > 0 && p.waiting[0].Sequence <= response.Confirmed {
			p.waiting = p.waiting[1:]
			sent--
		}
	}
	return stream.CloseSend()
}
