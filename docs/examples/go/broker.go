package main

import (
	"context"
	"crypto/rand"
	"log"
	mathrand "math/rand/v2"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"example.com/orders/sybline"
	"example.com/orders/sybline/mq"
)

const (
	silence   = 5 * time.Second // a member that is silent for this long is left
	retryTime = time.Minute     // how long a call is retried
	login     = mq.MQEndpoints_Login_FullMethodName
)

// Broker is a session with the cluster, which all goroutines of a program share.
type Broker struct {
	members     []*grpc.ClientConn
	credentials *mq.Credentials
	turn        atomic.Int64
	token       atomic.Value
}

// Login opens a session, and keeps its token valid.
func Login(ctx context.Context, addresses []string, username, password string) (*Broker, error) {
	b := &Broker{credentials: &mq.Credentials{Username: username, Password: password}}
	for _, address := range addresses {
		member, err := connect(address)
		if err != nil {
			return nil, err
		}
		b.members = append(b.members, member)
	}
	b.turn.Store(mathrand.Int64N(int64(len(addresses))))
	if err := b.Call(ctx, login, b.credentials, &mq.Status{}); err != nil {
		return nil, err
	}
	go b.renew()
	return b, nil
}

func connect(address string) (*grpc.ClientConn, error) {
	return grpc.NewClient(address,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: silence}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 15 * time.Second}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(64<<20)))
}

func (b *Broker) renew() {
	request, response := &sybline.RenewSessionRequest{}, &sybline.RenewSessionResponse{}
	wait := silence
	if err := b.Call(context.Background(), sybline.Accounts_RenewSession_FullMethodName, request, response); err != nil {
		log.Print("not renewed: ", err)
	} else {
		wait = time.Duration(response.TokenEndsInMs/3) * time.Millisecond
	}
	time.AfterFunc(wait, b.renew)
}

// Publish returns when a message is fsynced on a majority of members. Its retries are deduplicated.
func (b *Broker) Publish(ctx context.Context, message *sybline.PublishMessageRequest) error {
	ctx = metadata.AppendToOutgoingContext(ctx, "syb-idempotency-key", rand.Text())
	return b.Call(ctx, sybline.Messaging_PublishMessage_FullMethodName, message, &sybline.PublishMessageResponse{})
}

// Call makes a unary call on one member after the other, until it succeeds or the time is up.
func (b *Broker) Call(ctx context.Context, method string, request, response any) error {
	for end := time.Now().Add(retryTime); ; {
		var header metadata.MD
		turn := b.turn.Load()
		attempt, cancel := context.WithTimeout(b.sign(ctx), silence)
		err := b.member(turn).Invoke(attempt, method, request, response, grpc.Header(&header))
		cancel()
		if err == nil && method == login {
			b.token.Store(header.Get("syb-token")[0])
		}
		if err == nil || ctx.Err() != nil || time.Now().After(end) {
			return err
		}
		if err := b.recover(err, method); err != nil {
			return err
		}
		b.turn.CompareAndSwap(turn, turn+1)
	}
}

func (b *Broker) member(turn int64) *grpc.ClientConn { return b.members[turn%int64(len(b.members))] }

func (b *Broker) sign(ctx context.Context) context.Context {
	token, _ := b.token.Load().(string)
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
}

// recover prepares the retry of a method, or returns its error if that is not retryable.
func (b *Broker) recover(err error, method string) error {
	isExpired := status.Code(err) == codes.Unauthenticated && method != login
	switch status.Code(err) {
	case codes.Unavailable, codes.ResourceExhausted, codes.Aborted:
	case codes.Unknown, codes.Internal, codes.Canceled, codes.DeadlineExceeded: // how gRPC reports a broken connection
	default:
		if !isExpired {
			return err
		}
	}
	log.Print("retrying after ", err)
	time.Sleep(500 * time.Millisecond)
	if isExpired {
		return b.Call(context.Background(), login, b.credentials, &mq.Status{})
	}
	return nil
}
