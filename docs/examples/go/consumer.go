package main

import (
	"context"
	"io"
	"log"
	"sync"
	"time"

	"example.com/orders/sybline"
)

const (
	prefetch          = 100             // maximum unacked messages; use 1 for slow handlers
	keepaliveInterval = 5 * time.Second // proxies close idle streams, such as during a slow handler
)

// consume passes messages to a handler until ctx is done.
func (b *Broker) consume(ctx context.Context, queue string, handle func([]byte) error) error {
	for ctx.Err() == nil {
		err := b.receive(ctx, queue, handle)
		if ctx.Err() != nil {
			return err // after an error, the last acks may be lost and their messages redelivered
		}
		if err := b.next(ctx, err); err != nil {
			return err
		}
	}
	return nil
}

// receive consumes from one stream until it or ctx ends. It returns nil if all acks are stored.
func (b *Broker) receive(ctx context.Context, queue string, handle func([]byte) error) error {
	// Cancelling a stream counts as a failed attempt for each unacked message, so ctx does not cancel it.
	open, cancel := context.WithCancel(b.signed(context.WithoutCancel(ctx)))
	defer cancel()
	stream, err := b.streams.Consume(open)
	if err != nil {
		return err
	}
	var sending sync.Mutex // Send and CloseSend must not run concurrently
	send := func(request *sybline.ConsumeRequest) {
		sending.Lock()
		defer sending.Unlock()
		stream.Send(request) // if a Send fails, Recv returns the reason
	}
	send(&sybline.ConsumeRequest{Queue: queue, Credit: prefetch})
	stopKeepalives := every(keepaliveInterval, func() { send(&sybline.ConsumeRequest{Keepalive: true}) })
	defer stopKeepalives()

	responses := make(chan *sybline.ConsumeResponse)
	var failure error
	go func() {
		defer close(responses)
		for {
			response, err := stream.Recv()
			if err != nil {
				if err != io.EOF {
					failure = err
				}
				return
			}
			responses <- response
		}
	}()
	for isOpen := true; isOpen; {
		select {
		case <-ctx.Done():
			isOpen = false
		case response, ok := <-responses:
			if !ok {
				return failure
			}
			if len(response.Ids) > 0 {
				send(answer(ctx, response, handle))
			}
			isOpen = !response.Ending // the member is draining this stream
		}
	}
	stopKeepalives()
	stream.CloseSend() // unacked messages are requeued without a failed attempt
	for range responses {
	}
	return failure
}

// every calls a function at an interval. No call runs after the returned function has returned.
func every(interval time.Duration, call func()) func() {
	stop := make(chan struct{})
	go func() {
		for {
			select {
			case <-stop:
				return
			case <-time.After(interval):
				call()
			}
		}
	}()
	return sync.OnceFunc(func() { stop <- struct{}{} })
}

// answer handles a response's messages, and returns their acks and nacks with credit for as many more.
func answer(ctx context.Context, response *sybline.ConsumeResponse, handle func([]byte) error) *sybline.ConsumeRequest {
	request := &sybline.ConsumeRequest{Done: &sybline.MessageRanges{}, Returned: &sybline.MessageRanges{}}
	bodies := response.Bodies
	for row, id := range response.Ids {
		count := uint32(1)
		if len(response.Counts) > 0 { // a column is omitted if all its values are the default
			count = response.Counts[row]
		}
		for ; count > 0 && ctx.Err() == nil; count-- {
			size := response.Sizes[row]
			if err := handle(bodies[:size]); err == nil {
				add(request.Done, id)
			} else {
				log.Printf("message %d: %v", id, err)
				add(request.Returned, id)
			}
			bodies = bodies[size:]
			id++
			request.Credit++
		}
	}
	return request
}

// add appends a message id, extending the last range if possible.
func add(ranges *sybline.MessageRanges, id uint64) {
	last := len(ranges.Ids) - 1
	if last >= 0 && ranges.Ids[last]+uint64(ranges.Counts[last]) == id {
		ranges.Counts[last]++
		return
	}
	ranges.Ids = append(ranges.Ids, id)
	ranges.Counts = append(ranges.Counts, 1)
}
