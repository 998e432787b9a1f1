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
	prefetch          = 100             // unacked messages; 1 if each takes long, because the others have to wait for it
	keepaliveInterval = 5 * time.Second // proxies close a stream that is silent, as it is while a handler works
)

// consume hands messages to a function until ctx is done.
func (b *Broker) consume(ctx context.Context, queue string, handle func([]byte) error) error {
	for ctx.Err() == nil {
		err := b.receive(ctx, queue, handle)
		if ctx.Err() != nil {
			return err // if there is one, the last answers may be lost: their messages come again
		}
		if err := b.next(ctx, err); err != nil {
			return err
		}
	}
	return nil
}

// receive consumes by one stream, until that or ctx ends. It returns nil if all answers are stored.
func (b *Broker) receive(ctx context.Context, queue string, handle func([]byte) error) error {
	// A cancelled stream is a failed attempt for each message that is here. So the end of ctx does not cancel it.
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
			isOpen = !response.Ending // no further message comes on this stream
		}
	}
	stopKeepalives()
	stream.CloseSend() // members give other consumers what has no answer, and not as failed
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

// answer handles the messages of a response, and asks for as many further ones.
func answer(ctx context.Context, response *sybline.ConsumeResponse, handle func([]byte) error) *sybline.ConsumeRequest {
	request := &sybline.ConsumeRequest{Done: &sybline.MessageRanges{}, Returned: &sybline.MessageRanges{}}
	bodies := response.Bodies
	for row, id := range response.Ids {
		count := uint32(1)
		if len(response.Counts) > 0 { // a column is left out if all its values are the usual one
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

// add appends a message, to the last range if it is the next one there.
func add(ranges *sybline.MessageRanges, id uint64) {
	last := len(ranges.Ids) - 1
	if last >= 0 && ranges.Ids[last]+uint64(ranges.Counts[last]) == id {
		ranges.Counts[last]++
		return
	}
	ranges.Ids = append(ranges.Ids, id)
	ranges.Counts = append(ranges.Counts, 1)
}
