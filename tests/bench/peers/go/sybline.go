package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/url"
	"runtime"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"sybline/bench/peers/sybline"
)

const (
	frameBytes    = 256 << 10 // of bodies
	frameMessages = 2_000
	framesAhead   = 8 // sent and not confirmed yet
)

// syblineProgram uses the streams as the Python client does: messages that come while a frame is under way leave with
// the next one. It does not repeat anything, because no member fails here.
type syblineProgram struct {
	connection *grpc.ClientConn
	streams    sybline.StreamsClient
	session    context.Context
	queue      string
	publishing sybline.Streams_PublishClient

	lock   sync.Mutex
	room   sync.Cond // the open frame takes messages
	leaves sync.Cond // it may have to be sent
	open   *frame
	sent   []*frame // without a confirm
	last   uint64   // number of the last message
	failed error
}

type frame struct {
	request *sybline.PublishRequest
	last    uint64
	done    chan struct{}
}

func connectSybline(address, queue string) (program, error) {
	target, err := url.Parse(address)
	if err != nil {
		return nil, err
	}
	transport := insecure.NewCredentials()
	if secure != nil {
		transport = credentials.NewTLS(secure)
	}
	connection, err := grpc.NewClient(target.Host, grpc.WithTransportCredentials(transport))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	password, _ := target.User.Password()
	login := &sybline.Credentials{Username: target.User.Username(), Password: password}
	var header metadata.MD
	if _, err := sybline.NewMQEndpointsClient(connection).Login(ctx, login, grpc.Header(&header)); err != nil {
		return nil, err
	}
	token := "Bearer " + header.Get("syb-token")[0]
	p := &syblineProgram{
		connection: connection,
		streams:    sybline.NewStreamsClient(connection),
		session:    metadata.AppendToOutgoingContext(context.Background(), "authorization", token),
		queue:      queue,
	}
	p.room.L, p.leaves.L = &p.lock, &p.lock
	if p.publishing, err = p.streams.Publish(p.session); err != nil {
		return nil, err
	}
	p.open = p.newFrame()
	go p.send([]byte(rand.Text()))
	go p.receiveConfirms()
	return p, nil
}

func (p *syblineProgram) newFrame() *frame {
	request := &sybline.PublishRequest{Sequence: p.last + 1, RoutingKeys: []string{p.queue}}
	return &frame{request: request, last: p.last, done: make(chan struct{})}
}

func (f *frame) isFull() bool {
	return len(f.request.Bodies) >= frameBytes || len(f.request.Sizes) >= frameMessages
}

// add puts a message into the open frame and returns that frame. It waits while too much has no confirm.
func (p *syblineProgram) add(body []byte) *frame {
	p.lock.Lock()
	defer p.lock.Unlock()
	for p.open.isFull() {
		p.room.Wait()
	}
	p.last++
	p.open.last = p.last
	request, size := p.open.request, uint32(len(body))
	request.Bodies = append(request.Bodies, body...)
	if row := len(request.Sizes) - 1; row >= 0 && request.Sizes[row] == size {
		request.Counts[row]++
	} else {
		request.Sizes, request.Counts = append(request.Sizes, size), append(request.Counts, 1)
	}
	if len(p.sent) == 0 || p.open.isFull() {
		p.leaves.Signal()
	}
	return p.open
}

func (p *syblineProgram) mayLeave() bool {
	return len(p.open.request.Sizes) > 0 && (len(p.sent) == 0 || p.open.isFull() && len(p.sent) < framesAhead)
}

func (p *syblineProgram) send(producer []byte) {
	for {
		p.lock.Lock()
		for !p.mayLeave() {
			p.leaves.Wait()
		}
		p.lock.Unlock()
		runtime.Gosched() // goroutines that got their OK together publish together again
		p.lock.Lock()
		leaving := p.open
		p.sent = append(p.sent, leaving)
		p.open = p.newFrame()
		p.room.Broadcast()
		p.lock.Unlock()
		leaving.request.Producer = producer
		if p.publishing.Send(leaving.request) != nil {
			return // the other side of the stream tells why
		}
	}
}

func (p *syblineProgram) receiveConfirms() {
	for {
		response, err := p.publishing.Recv()
		p.lock.Lock()
		if err != nil {
			if len(p.sent) > 0 {
				fail(err)
			}
			p.lock.Unlock()
			return // after close
		}
		for _, refusal := range response.Refusals {
			p.failed = fmt.Errorf("%d messages are not stored: %s", refusal.Count, refusal.Text)
		}
		for len(p.sent) > 0 && p.sent[0].last <= response.Confirmed {
			close(p.sent[0].done)
			p.sent = p.sent[1:]
		}
		p.leaves.Signal()
		p.lock.Unlock()
	}
}

// confirmed returns once all messages of a frame have their OK.
func (p *syblineProgram) confirmed(f *frame) error {
	<-f.done
	p.lock.Lock()
	defer p.lock.Unlock()
	return p.failed
}

func (p *syblineProgram) publish(body []byte) error { return p.confirmed(p.add(body)) }

// call publishes as clients of the original API do.
func (p *syblineProgram) call(body []byte) error {
	message := &sybline.MessageInfo{RoutingKey: p.queue, Data: body}
	_, err := sybline.NewMQEndpointsClient(p.connection).SubmitMessage(p.session, message)
	return err
}

func (p *syblineProgram) publishMany(next func() []byte) error {
	var last *frame
	for body := next(); body != nil; body = next() {
		last = p.add(body)
	}
	if last == nil {
		return nil
	}
	return p.confirmed(last)
}

func (p *syblineProgram) consume(handle func(body []byte) bool) error {
	stream, err := p.streams.Consume(p.session)
	if err != nil {
		return err
	}
	if err := stream.Send(&sybline.ConsumeRequest{Queue: p.queue, Credit: prefetch}); err != nil {
		return err
	}
	for goesOn := true; goesOn; {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		bodies, handled := response.Bodies, uint32(0)
		for row := 0; row < len(response.Ids) && goesOn; row++ {
			count := uint32(1)
			if len(response.Counts) > 0 { // a column is left out if all its values are the usual one
				count = response.Counts[row]
			}
			for ; count > 0 && goesOn; count-- {
				goesOn = handle(bodies[:response.Sizes[row]])
				bodies = bodies[response.Sizes[row]:]
				handled++
			}
		}
		// The queue holds nothing after the last message that is handled, so whole responses are acknowledged.
		done := &sybline.MessageRanges{Ids: response.Ids, Counts: response.Counts}
		if err := stream.Send(&sybline.ConsumeRequest{Credit: handled, Done: done}); err != nil {
			return err
		}
	}
	if err := stream.CloseSend(); err != nil {
		return err
	}
	for { // the member ends the stream when it has stored all acks
		if _, err := stream.Recv(); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
	}
}

func (p *syblineProgram) close() { p.connection.Close() }
