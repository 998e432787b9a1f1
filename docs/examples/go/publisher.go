package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"example.com/orders/sybline"
)

const (
	frameMessages = 1_000 // members reject larger frames
	frameBytes    = 4_000_000
	batchFrames   = 32 // frames that are sent together
	batchBytes    = 1_000_000
)

// Options apply to all messages of a call.
type Options struct {
	Headers   map[string]string
	Delay     time.Duration
	UniqueKey string
}

// Publisher publishes with confirms, and its retries are deduplicated. All goroutines of a program can share one.
type Publisher struct {
	broker  *Broker
	waiting chan *publication

	// Only the sending loop uses these.
	producer []byte // members deduplicate by this id and the sequence numbers
	last     uint64
	batch    []*publication // sent, and not confirmed
}

type publication struct {
	frame       *sybline.PublishRequest
	done        chan struct{}
	isDuplicate bool
	err         error
}

func newPublisher(broker *Broker) *Publisher {
	p := &Publisher{broker: broker, waiting: make(chan *publication, batchFrames)}
	p.rename()
	go p.sendAll()
	return p
}

// publish returns when the messages are fsynced on a majority of members: true, or false if their unique key is taken.
// After an error, some of them may be stored.
func (p *Publisher) publish(ctx context.Context, key string, bodies [][]byte, options Options) (bool, error) {
	texts := map[string]string{}
	maps.Copy(texts, options.Headers)
	if options.UniqueKey != "" {
		texts["x-deduplication-header"], texts["x-unique-until"] = options.UniqueKey, "ack"
	}
	frame := &sybline.PublishRequest{
		Destinations: []*sybline.Destination{{RoutingKey: key}},
		Bodies:       bytes.Join(bodies, nil),
		Headers:      []*sybline.Headers{{Texts: texts}},
	}
	for _, body := range bodies {
		frame.Sizes = append(frame.Sizes, uint32(len(body)))
	}
	if options.Delay > 0 {
		frame.DelaysMs = slices.Repeat([]uint64{uint64(options.Delay.Milliseconds())}, len(bodies))
	}
	if len(bodies) == 0 || len(bodies) > frameMessages || len(frame.Bodies) > frameBytes {
		return false, fmt.Errorf("a call takes 1 to %d messages, of up to %d bytes in all", frameMessages, frameBytes)
	}
	call := &publication{frame: frame, done: make(chan struct{})}
	for waiting := p.waiting; ; {
		select {
		case waiting <- call:
			waiting = nil
		case <-call.done:
			return call.err == nil && !call.isDuplicate, call.err
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
}

func (p *Publisher) sendAll() {
	for first := range p.waiting {
		p.batch = []*publication{first}
		for size := len(first.frame.Bodies); len(p.waiting) > 0 && len(p.batch) < batchFrames && size < batchBytes; {
			next := <-p.waiting
			p.batch, size = append(p.batch, next), size+len(next.frame.Bodies)
		}
		p.number()
		if err := p.broker.call(p.send); err != nil {
			for _, call := range p.batch {
				call.err = err
				close(call.done)
			}
			p.batch = nil
			p.rename() // members accept no gap in the numbers
		}
	}
}

func (p *Publisher) number() {
	for _, call := range p.batch {
		call.frame.Producer, call.frame.Sequence = p.producer, p.last+1
		p.last += uint64(len(call.frame.Sizes))
	}
}

func (p *Publisher) rename() {
	p.producer, p.last = []byte(rand.Text()), 0
	p.number()
}

// send sends the frames unchanged, so that members can deduplicate them, and removes the confirmed ones from the batch.
func (p *Publisher) send(ctx context.Context, member *grpc.ClientConn) error {
	stream, err := sybline.NewStreamsClient(member).Publish(ctx)
	if err != nil {
		return err
	}
	for _, call := range p.batch {
		stream.Send(call.frame) // if a Send fails, Recv returns the reason
	}
	stream.CloseSend()
	for {
		response, err := stream.Recv()
		switch {
		case err == nil:
			p.confirm(response)
		case len(p.batch) == 0:
			return nil
		case err == io.EOF:
			return status.Error(codes.Unavailable, "the member has ended the call")
		case status.Code(err) == codes.Aborted: // members forget a producer that was idle for a day
			p.rename()
			return err
		default:
			return err
		}
	}
}

func (p *Publisher) confirm(response *sybline.PublishResponse) {
	callOf := func(sequence uint64) *publication {
		return p.batch[slices.IndexFunc(p.batch, func(call *publication) bool {
			return sequence < call.frame.Sequence+uint64(len(call.frame.Sizes))
		})]
	}
	for _, each := range response.Refusals {
		callOf(each.Sequence).err = fmt.Errorf("not stored: %s", each.Text)
	}
	for _, each := range response.Duplicates {
		callOf(each.Sequence).isDuplicate = true
	}
	for len(p.batch) > 0 && p.batch[0].frame.Sequence <= response.Confirmed {
		close(p.batch[0].done)
		p.batch = p.batch[1:]
	}
}
