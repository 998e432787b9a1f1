package main

import (
	"context"
	"crypto/rand"
	"io"
	"iter"
	"log"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"example.com/orders/sybline"
)

const (
	concurrency       = 16              // handlers that run at once, and so the prefetch
	keepaliveInterval = 2 * time.Second // the member responds to each, so that silence means a failure
)

// Handler handles one message. If it returns an error, the message is nacked.
type Handler func(body []byte, headers map[string]string) error

type job struct {
	result  sybline.ConsumeRequest // its ack or nack
	request uint64                 // the number of the request that has the result, or 0 while it runs
}

// One goroutine owns a consumer. Handlers only send their jobs to finished.
type consumer struct {
	ctx      context.Context
	handle   Handler
	finished chan *job
	first    *sybline.ConsumeRequest       // the first request of each call
	held     map[uint64]*job               // by message id, from their delivery until their ack or nack is stored
	owner    sybline.Streams_ConsumeClient // the call that has their leases: it stays open until another one has resumed
	requests uint64                        // sent on that call
}

// Consume passes messages to a handler. Once ctx is done, it finishes the running handlers and returns.
func (b *Broker) Consume(ctx context.Context, queue string, handle Handler) error {
	c := &consumer{ctx: ctx, handle: handle, finished: make(chan *job, concurrency), held: map[uint64]*job{}}
	c.first = &sybline.ConsumeRequest{Queue: queue, Subscription: rand.Text()}
	defer c.setOwner(nil)
	for turn := b.turn.Load(); !c.isDone(); turn++ {
		if err := c.receive(b, b.member(turn).Target()); err != io.EOF {
			if err := b.recover(err, "Consume"); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *consumer) isDone() bool { return c.ctx.Err() != nil && len(c.held) == 0 }

func (c *consumer) setOwner(call sybline.Streams_ConsumeClient) {
	if c.owner != nil {
		c.owner.CloseSend() // messages that were not started are requeued without a failed attempt
	}
	c.owner = call
}

// receive opens a call, and uses it until it ends with io.EOF, fails or falls silent.
func (c *consumer) receive(b *Broker, address string) error {
	member, err := connect(address)
	if err != nil {
		return err
	}
	var finished chan *job // nil until the call has resumed
	left := make(chan struct{})
	defer func() {
		close(left)
		if finished == nil {
			member.Close()
		}
	}()
	ctx := metadata.AppendToOutgoingContext(b.sign(context.Background()), "syb-resumable", "true")
	call, err := sybline.NewStreamsClient(member).Consume(ctx)
	if err != nil {
		return err
	}
	if resume := c.first.Resume; resume != nil {
		resume.Attempt = resume.Attempt%32_767 + 1
		resume.Held = &sybline.MessageRanges{Ids: slices.Collect(maps.Keys(c.held))}
	}
	call.Send(c.first) // if a Send fails, Recv returns the reason

	responses, failed := make(chan *sybline.ConsumeResponse), make(chan error, 1)
	go func() {
		defer member.Close()
		response, err := call.Recv()
		for ; err == nil; response, err = call.Recv() {
			select {
			case responses <- response:
			case <-left:
			}
		}
		failed <- err
	}()
	var keepalives <-chan time.Time
	for silent := time.NewTimer(silence); ; {
		select {
		case response := <-responses:
			silent.Reset(silence)
			if response.Session != nil {
				c.adopt(call, response.Session)
				finished, keepalives = c.finished, time.Tick(keepaliveInterval)
			}
			c.deliver(response)
			if c.isDone() {
				c.setOwner(nil)
			} else if response.Ending {
				return io.EOF
			}
		case job := <-finished:
			job.request = c.send(&job.result, 1)
		case <-keepalives:
			c.send(&sybline.ConsumeRequest{Keepalive: true}, 0)
		case <-silent.C:
			return status.Error(codes.DeadlineExceeded, "the member is silent")
		case err := <-failed:
			return err
		}
	}
}

// adopt continues on a call that has taken over the leases, and repeats the acks and nacks that were not stored.
func (c *consumer) adopt(call sybline.Streams_ConsumeClient, session *sybline.ConsumerSession) {
	c.setOwner(call)
	c.requests, c.first.Resume = 1, &sybline.Resume{Session: session.Id}
	kept, credit := maps.Collect(expand(session.Kept.GetIds(), session.Kept.GetCounts())), uint32(concurrency)
	for id, job := range c.held {
		if job.request == 0 {
			credit--
		} else if _, isKept := kept[id]; isKept {
			job.request = c.send(&job.result, 0)
		} else {
			delete(c.held, id)
		}
	}
	c.send(&sybline.ConsumeRequest{}, credit)
}

func (c *consumer) deliver(response *sybline.ConsumeResponse) {
	maps.DeleteFunc(c.held, func(_ uint64, job *job) bool { return job.request > 0 && job.request <= response.Answered })
	if c.ctx.Err() != nil {
		return
	}
	bodies := response.Bodies
	for id, row := range expand(response.Ids, response.Counts) {
		size, headers := response.Sizes[row], column(response.Headers, int(column(response.HeaderNumbers, row, 0)), nil)
		c.held[id] = &job{}
		go c.run(c.held[id], id, bodies[:size:size], maps.Clone(headers.GetTexts()))
		bodies = bodies[size:]
	}
}

func (c *consumer) run(job *job, id uint64, body []byte, headers map[string]string) {
	if err := c.handle(body, headers); err != nil {
		log.Printf("message %d is nacked: %v", id, err)
		job.result.Returned = &sybline.MessageRanges{Ids: []uint64{id}}
	} else {
		job.result.Done = &sybline.MessageRanges{Ids: []uint64{id}}
	}
	c.finished <- job
}

// send returns the number of the request.
func (c *consumer) send(request *sybline.ConsumeRequest, credit uint32) uint64 {
	request.Credit = credit
	if c.ctx.Err() != nil {
		request.Credit = 0
	}
	if c.owner != nil {
		c.owner.Send(request)
	}
	c.requests++
	return c.requests
}

// expand yields the id and the row of each message.
func expand(ids []uint64, counts []uint32) iter.Seq2[uint64, int] {
	return func(yield func(uint64, int) bool) {
		for row, first := range ids {
			for n := range uint64(column(counts, row, 1)) {
				if !yield(first+n, row) {
					return
				}
			}
		}
	}
}

// column returns a value of a column, which is omitted if all its values are the default.
func column[T any](values []T, row int, fallback T) T {
	if len(values) == 0 {
		return fallback
	}
	return values[row]
}
