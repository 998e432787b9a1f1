package main

import (
	"context"
	crypto "crypto/rand"
	"errors"
	"io"
	"math/rand/v2"
	"net/url"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"sybline/bench/peers/admin"
	"sybline/bench/peers/sybline"
)

const (
	keepalive = 5 * time.Second // as streams.proto asks
	queueSize = 100_000_000
)

// syblineClient logs in once. Its session is valid on every member.
type syblineClient struct{ session context.Context }

func (c *syblineClient) connect(address string) (*grpc.ClientConn, error) {
	transport := insecure.NewCredentials()
	if secure != nil {
		transport = credentials.NewTLS(secure)
	}
	connection, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(transport))
	if err != nil || c.session != nil {
		return connection, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	var header metadata.MD
	login := &sybline.Credentials{Username: *user, Password: *password}
	if _, err := sybline.NewMQEndpointsClient(connection).Login(ctx, login, grpc.Header(&header)); err != nil {
		return nil, c.failed(connection, err)
	}
	c.session = metadata.AppendToOutgoingContext(context.Background(), "authorization", "Bearer "+header.Get("syb-token")[0])
	if *vhost != "" {
		c.session = metadata.AppendToOutgoingContext(c.session, "syb-vhost", url.PathEscape(*vhost))
	}
	return connection, nil
}

// failed closes the connection if there is an error, and returns the error.
func (c *syblineClient) failed(connection *grpc.ClientConn, err error) error {
	if err != nil {
		connection.Close()
	}
	if status.Code(err) == codes.Unauthenticated {
		c.session = nil
	}
	return err
}

func (c *syblineClient) declare(address, queue string) error {
	connection, err := c.connect(address)
	if err != nil {
		return err
	}
	defer connection.Close()
	if *streamStart != "" {
		definition := &admin.QueueDefinition{Type: "stream", Arguments: `{"x-max-age": "1D"}`}
		_, err = admin.NewQueuesClient(connection).DefineQueue(c.session, &admin.DefineQueueRequest{Name: queue, Definition: definition})
		return err
	}
	_, err = admin.NewQueuesClient(connection).DeclareQueue(c.session, &admin.DeclareQueueRequest{Name: queue, Options: &admin.QueueOptions{
		MaxMessages: proto.Uint64(queueSize), DeadLetterExchange: proto.String(deadLetterExchange),
		MaxAttempts: proto.Uint32(maxAttempts), MessageTtlMs: proto.Uint64(uint64(messageTTL.Milliseconds())),
	}})
	return err
}

func (c *syblineClient) publisher(address, queue string) (func([]byte) error, error) {
	connection, err := c.connect(address)
	if err != nil {
		return nil, err
	}
	if *unary {
		calls := sybline.NewMQEndpointsClient(connection)
		return func(body []byte) error {
			_, err := calls.SubmitMessage(c.session, &sybline.MessageInfo{RoutingKey: queue, Data: body})
			return c.failed(connection, err)
		}, nil
	}
	stream, err := sybline.NewStreamsClient(connection).Publish(c.session)
	producer, sequence := []byte(crypto.Text()), uint64(0)
	return func(body []byte) error {
		sequence++
		request := &sybline.PublishRequest{
			Producer: producer, Sequence: sequence, RoutingKeys: []string{queue}, Sizes: []uint32{uint32(len(body))}, Bodies: body,
			Headers: []*sybline.Headers{{Texts: newHeaders()}}, Groups: randomGroups(),
		}
		if request.Groups != nil {
			request.RoutingKeys, request.Destinations = nil, []*sybline.Destination{{RoutingKey: queue}}
		}
		_ = stream.Send(request) // Recv returns the reason of a failure
		response, err := stream.Recv()
		if err == nil && (len(response.Refusals) > 0 || response.Confirmed != sequence) {
			err = errors.New("not stored: " + response.String())
		}
		return c.failed(connection, err)
	}, c.failed(connection, err)
}

func (c *syblineClient) consume(address, queue string, subscribed func(), handle func([]byte) bool) error {
	connection, err := c.connect(address)
	if err != nil {
		return err
	}
	stream, err := sybline.NewStreamsClient(connection).Consume(c.session)
	if err != nil {
		return c.failed(connection, err)
	}
	var sending sync.Mutex
	isClosed := false
	send := func(request *sybline.ConsumeRequest) error {
		sending.Lock()
		defer sending.Unlock()
		if isClosed {
			return io.EOF
		}
		return stream.Send(request)
	}
	// Recv returns the reason why a Send failed. The response to the first keepalive shows that the stream is served.
	first := &sybline.ConsumeRequest{Queue: queue, Credit: uint32(*prefetch), Keepalive: true}
	if *streamStart != "" {
		first.Stream = &sybline.StreamOptions{Start: *streamStart}
	}
	_ = send(first)
	go func() {
		for time.Sleep(rand.N(keepalive)); send(&sybline.ConsumeRequest{Keepalive: true}) == nil; {
			time.Sleep(keepalive)
		}
	}()
	subscribed = sync.OnceFunc(subscribed)
	for {
		response, err := stream.Recv()
		if err != nil {
			return c.failed(connection, err)
		}
		subscribed()
		bodies := response.Bodies
		for row, id := range response.Ids {
			count := uint64(1)
			if len(response.Counts) > 0 {
				count = uint64(response.Counts[row])
			}
			for number := range count {
				if handle(bodies[:response.Sizes[row]]) {
					_ = send(&sybline.ConsumeRequest{Credit: 1, Done: &sybline.MessageRanges{Ids: []uint64{id + number}}})
				}
				bodies = bodies[response.Sizes[row]:]
			}
		}
		if response.Ending {
			sending.Lock()
			isClosed = true
			_ = stream.CloseSend()
			sending.Unlock()
		}
	}
}
