package main

import (
	"context"
	"log"
	"math/rand/v2"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"example.com/orders/sybline"
	"example.com/orders/sybline/mq"
)

const (
	silence   = 5 * time.Second // a member that is silent for this long is left
	retryTime = time.Minute     // how long a call is retried
)

// Broker is a session with the cluster, which is valid on every member.
type Broker struct {
	addresses   []string
	first       int
	credentials *mq.Credentials
	open        context.Context // it ends with close
	cancel      context.CancelFunc

	lock   sync.Mutex // for the rest
	member *grpc.ClientConn
	turn   int
	token  string
}

// An attempt makes one call. Its context has the token and a deadline.
type attempt func(ctx context.Context, member *grpc.ClientConn) error

// login opens a session, and keeps its token valid until close.
func login(addresses []string, username, password string) (b *Broker, err error) {
	b = &Broker{addresses: addresses, first: rand.N(len(addresses))}
	b.credentials = &mq.Credentials{Username: username, Password: password}
	b.open, b.cancel = context.WithCancel(context.Background())
	if b.member, err = b.connect(0); err != nil {
		return nil, err
	}
	if err := b.authenticate(); err != nil {
		b.member.Close()
		return nil, err
	}
	go b.renew()
	return b, nil
}

// connect opens a new connection. Consecutive turns lead to different addresses.
func (b *Broker) connect(turn int) (*grpc.ClientConn, error) {
	return grpc.NewClient(b.addresses[(b.first+turn)%len(b.addresses)],
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(64<<20)))
}

func (b *Broker) authenticate() error {
	return b.retry(false, func(ctx context.Context, member *grpc.ClientConn) error {
		var header metadata.MD
		_, err := mq.NewMQEndpointsClient(member).Login(ctx, b.credentials, grpc.Header(&header))
		if err == nil {
			b.lock.Lock()
			defer b.lock.Unlock()
			b.token = header.Get("syb-token")[0]
		}
		return err
	})
}

func (b *Broker) renew() {
	for b.open.Err() == nil {
		wait := silence
		err := b.call(func(ctx context.Context, member *grpc.ClientConn) error {
			response, err := sybline.NewAccountsClient(member).RenewSession(ctx, &sybline.RenewSessionRequest{})
			if err == nil {
				wait = time.Duration(response.TokenEndsInMs/3) * time.Millisecond
			}
			return err
		})
		if err != nil && b.open.Err() == nil {
			log.Print("renewal failed: ", err)
		}
		time.Sleep(wait)
	}
}

// signed returns a context that authenticates calls with this session.
func (b *Broker) signed() context.Context {
	b.lock.Lock()
	defer b.lock.Unlock()
	return metadata.AppendToOutgoingContext(context.Background(), "authorization", "Bearer "+b.token)
}

// call runs an attempt on one member after the other, until it succeeds or the time is up.
func (b *Broker) call(try attempt) error { return b.retry(true, try) }

func (b *Broker) retry(mayLogIn bool, try attempt) error {
	for end := time.Now().Add(retryTime); ; {
		b.lock.Lock()
		member := b.member
		b.lock.Unlock()
		ctx, cancel := context.WithTimeout(b.signed(), silence)
		err := try(ctx, member)
		cancel()
		if err == nil || time.Now().After(end) || b.open.Err() != nil {
			return err
		}
		if err := b.recover(err, mayLogIn); err != nil {
			return err
		}
		if err := b.leave(member); err != nil {
			return err
		}
	}
}

// leave moves on to the next address, unless another caller has done that already.
func (b *Broker) leave(member *grpc.ClientConn) error {
	b.lock.Lock()
	defer b.lock.Unlock()
	if member != b.member {
		return nil
	}
	b.turn++
	next, err := b.connect(b.turn)
	if err == nil {
		b.member = next
		member.Close()
	}
	return err
}

// recover prepares the next attempt after an error. It returns an error if that is not retryable.
func (b *Broker) recover(err error, mayLogIn bool) error {
	isExpired := status.Code(err) == codes.Unauthenticated && mayLogIn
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
		return b.authenticate()
	}
	return nil
}

func (b *Broker) close() {
	b.cancel()
	err := b.call(func(ctx context.Context, member *grpc.ClientConn) error {
		defer member.Close()
		_, err := mq.NewMQEndpointsClient(member).LogOut(ctx, &mq.LogOutRequest{})
		return err
	})
	if err != nil {
		log.Print("the session expires by itself: ", err)
	}
}
