package main

import (
	"context"
	"crypto/rand"
	"io"
	"log"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/metadata"

	"example.com/orders/sybline"
)

const (
	concurrency       = 16              // handlers that run at once, and so the prefetch
	keepaliveInterval = 2 * time.Second // the member responds to each, so that silence means a failure
)

// Handler handles one message. If it returns an error, the message is nacked.
type Handler func(body []byte, headers map[string]string) error

type job struct {
	id         uint64
	err        error
	isFinished bool
	request    uint64 // the request that has its ack or nack, or 0
}

// One goroutine owns a consumer. Handlers only send their jobs to finished.
type consumer struct {
	stop     context.Context
	handle   Handler
	first    *sybline.ConsumeRequest // the first request of the next call
	held     map[uint64]*job         // from their delivery until their ack or nack is stored
	running  int
	finished chan *job
	closers  []func()                      // calls stay open until a later one has resumed: closing them requeues their messages
	current  sybline.Streams_ConsumeClient // the call that takes acks, if there is one
	requests uint64                        // on that call
}

// consume passes messages to a handler. Once ctx is done, it finishes the running handlers and returns.
func (b *Broker) consume(ctx context.Context, queue string, handle Handler) error {
	c := &consumer{stop: ctx, handle: handle, held: map[uint64]*job{}, finished: make(chan *job, concurrency)}
	c.first = &sybline.ConsumeRequest{Queue: queue, Subscription: rand.Text()}
	defer func() { c.closeCalls(len(c.closers)) }()
	for turn := 0; !c.isDone(); turn++ {
		if err := c.receive(b, turn); err != nil {
			if err := b.recover(err, true); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *consumer) isDone() bool { return c.stop.Err() != nil && c.running == 0 && len(c.held) == 0 }

// receive opens a call, and uses it until it ends, fails or falls silent.
func (c *consumer) receive(b *Broker, turn int) error {
	member, err := b.connect(turn)
	if err != nil {
		return err
	}
	connecting := time.AfterFunc(silence, func() { member.Close() })
	call, err := sybline.NewStreamsClient(member).Consume(metadata.AppendToOutgoingContext(b.signed(), "syb-resumable", "true"))
	connecting.Stop()
	if err != nil {
		member.Close()
		return err
	}
	c.closers = append(c.closers, func() {
		call.CloseSend()
		time.AfterFunc(silence, func() { member.Close() })
	})
	if resume := c.first.Resume; resume != nil {
		resume.Attempt = resume.Attempt%32_767 + 1
		resume.Held = &sybline.MessageRanges{Ids: slices.Collect(maps.Keys(c.held))}
	}
	call.Send(c.first) // if a Send fails, Recv returns the reason

	responses, failed, left := make(chan *sybline.ConsumeResponse), make(chan error, 1), make(chan struct{})
	defer func() { c.current = nil; close(left) }()
	go func() {
		defer member.Close()
		for {
			response, err := call.Recv()
			if err != nil {
				failed <- err
				return
			}
			select {
			case responses <- response:
			case <-left:
			}
		}
	}()
	silent, keepalives := time.NewTimer(silence), time.Tick(keepaliveInterval)
	for {
		select {
		case response := <-responses:
			silent.Reset(silence)
			if response.Session != nil {
				c.adopt(call, response.Session)
			}
			c.deliver(response)
			if c.isDone() {
				c.current = nil
				call.CloseSend() // messages that were not started are requeued without a failed attempt
			} else if response.Ending {
				return nil
			}
		case job := <-c.finished:
			c.running--
			job.isFinished = true
			c.settle(job, 1)
		case <-keepalives:
			c.send(&sybline.ConsumeRequest{Keepalive: true})
		case <-silent.C:
			log.Print("leaving a silent member")
			return nil
		case err := <-failed:
			c.closers = c.closers[:len(c.closers)-1]
			if err == io.EOF {
				return nil
			}
			return err
		}
	}
}

// adopt continues on a call that has sent its first response.
func (c *consumer) adopt(call sybline.Streams_ConsumeClient, session *sybline.ConsumerSession) {
	c.current, c.requests, c.first.Resume = call, 1, &sybline.Resume{Session: session.Id}
	c.closeCalls(len(c.closers) - 1)
	kept := map[uint64]*job{} // the others have their acks stored, or have lost their leases
	eachMessage(session.Kept.GetIds(), session.Kept.GetCounts(), func(id uint64, _ int) { kept[id] = c.held[id] })
	c.held = kept
	for _, job := range kept {
		if job.isFinished {
			c.settle(job, 0)
		}
	}
	c.send(&sybline.ConsumeRequest{Credit: uint32(concurrency - c.running)})
}

func (c *consumer) closeCalls(count int) {
	for _, closeCall := range c.closers[:count] {
		closeCall()
	}
	c.closers = c.closers[count:]
}

func (c *consumer) deliver(response *sybline.ConsumeResponse) {
	maps.DeleteFunc(c.held, func(_ uint64, job *job) bool { return job.request > 0 && job.request <= response.Answered })
	if c.stop.Err() != nil {
		return
	}
	bodies := response.Bodies
	eachMessage(response.Ids, response.Counts, func(id uint64, row int) {
		job, size := &job{id: id}, response.Sizes[row]
		body, headers := bodies[:size:size], column(response.Headers, int(column(response.HeaderNumbers, row, 0)), nil)
		bodies, c.held[id] = bodies[size:], job
		c.running++
		go func() {
			if job.err = c.handle(body, maps.Clone(headers.GetTexts())); job.err != nil {
				log.Printf("message %d is nacked: %v", id, job.err)
			}
			c.finished <- job
		}()
	})
}

func (c *consumer) settle(job *job, credit uint32) {
	request, ids := &sybline.ConsumeRequest{Credit: credit}, &sybline.MessageRanges{Ids: []uint64{job.id}}
	switch {
	case c.held[job.id] != job: // its lease was lost
	case job.err == nil:
		request.Done = ids
	default:
		request.Returned = ids
	}
	job.request = c.send(request)
}

// send returns the number of the request, or 0 if there is no call to send it on.
func (c *consumer) send(request *sybline.ConsumeRequest) uint64 {
	if c.current == nil {
		return 0
	}
	if c.stop.Err() != nil {
		request.Credit = 0
	}
	c.current.Send(request)
	c.requests++
	return c.requests
}

func eachMessage(ids []uint64, counts []uint32, visit func(id uint64, row int)) {
	for row, first := range ids {
		for place := range uint64(column(counts, row, 1)) {
			visit(first+place, row)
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
