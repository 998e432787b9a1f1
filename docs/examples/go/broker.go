package main

import (
	"context"
	"log"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"example.com/orders/sybline"
)

// Broker is a session with the cluster, on any member.
type Broker struct {
	connection  *grpc.ClientConn
	calls       sybline.MQEndpointsClient
	streams     sybline.StreamsClient
	credentials *sybline.Credentials
	token       string
}

func connect(ctx context.Context, address, username, password string) (*Broker, error) {
	connection, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		// Keepalive pings detect a dead machine. Members disconnect clients that ping more often than every 10 s.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 15 * time.Second, Timeout: 5 * time.Second}))
	if err != nil {
		return nil, err
	}
	broker := &Broker{
		connection:  connection,
		calls:       sybline.NewMQEndpointsClient(connection),
		streams:     sybline.NewStreamsClient(connection),
		credentials: &sybline.Credentials{Username: username, Password: password},
	}
	return broker, broker.login(ctx)
}

func (b *Broker) login(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var header metadata.MD
	if _, err := b.calls.Login(ctx, b.credentials, grpc.Header(&header), grpc.WaitForReady(true)); err != nil {
		return err
	}
	b.token = header.Get("syb-token")[0]
	return nil
}

// signed returns a context that authenticates calls and streams with this session.
func (b *Broker) signed(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+b.token)
}

func (b *Broker) close() {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if _, err := b.calls.LogOut(b.signed(ctx), &sybline.LogOutRequest{}); err != nil {
		log.Print("the session ends by itself, in half an hour: ", err)
	}
	b.connection.Close()
}

// next prepares a retry after a stream has failed. It returns an error if the failure is not retryable.
func (b *Broker) next(ctx context.Context, err error) error {
	if status.Code(err) == codes.Unauthenticated { // the session has expired
		err = b.login(ctx)
	}
	switch status.Code(err) {
	case codes.OK:
		return nil
	case codes.Unavailable, codes.ResourceExhausted, codes.Aborted:
	case codes.Unknown, codes.Internal, codes.Canceled, codes.DeadlineExceeded: // how gRPC reports a broken connection
	default:
		return err
	}
	log.Print("once more in a second: ", err)
	time.Sleep(time.Second)
	return nil
}
