package main

import (
	crypto "crypto/rand"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	backlogMax = 2000 // publishers wait above it, so the rate at saturation is one that consumers keep up with
	warmUp     = time.Second
	lastAcks   = 100 * time.Millisecond
)

// latencies collects the time from when each message was due, in milliseconds.
type latencies struct {
	sync.Mutex
	all []float64
}

func (l *latencies) add(due time.Time) {
	l.Lock()
	defer l.Unlock()
	l.all = append(l.all, time.Since(due).Seconds()*1000)
}

func (l *latencies) report(result figures, name string) {
	l.Lock()
	defer l.Unlock()
	slices.Sort(l.all)
	result[name] = float64(len(l.all))
	if len(l.all) > 0 {
		result[name+"_p50_ms"], result[name+"_p99_ms"] = l.all[len(l.all)/2], l.all[len(l.all)*99/100]
	}
}

// traffic is the state of one flow. A body begins with the time at which it was due.
type traffic struct {
	began               time.Time
	confirmed, received latencies
	measures, ends      atomic.Bool
	backlog             atomic.Int64
}

// flow measures publishers and consumers that run at once. It fails if a message does not arrive.
func flow() figures {
	t := &traffic{began: time.Now()}
	for _, publish := range t.connect() {
		go t.produce(publish)
	}
	time.Sleep(warmUp)
	mark("flow")
	t.measures.Store(true)
	began := time.Now()
	time.Sleep(phase())
	t.measures.Store(false)
	result := figures{"seconds": time.Since(began).Seconds()}
	mark("end")
	t.ends.Store(true)
	if *consumers > 0 && !within(callTimeout, func() bool { return t.backlog.Load() <= 0 }) {
		check(fmt.Errorf("%d messages reached no consumer within %v", t.backlog.Load(), callTimeout))
	}
	time.Sleep(lastAcks)
	t.confirmed.report(result, "confirmed")
	t.received.report(result, "received")
	return result
}

// connect starts the consumers, and returns the publishers once each has had a confirm.
func (t *traffic) connect() []func([]byte) error {
	var connected sync.WaitGroup
	connecting := make(chan struct{}, connectingMax)
	begin, done := func() { connecting <- struct{}{}; connected.Add(1) }, func() { <-connecting; connected.Done() }
	for number := range *consumers {
		begin()
		go func() { check(newClient().consume(address(number), queue(number), done, t.receive)) }()
	}
	connected.Wait() // a reader of a stream gets only what is published after it has subscribed
	publishes := make([]func([]byte) error, *publishers)
	for number := range publishes {
		begin()
		go func() {
			defer done()
			var err error
			publishes[number], err = newClient().publisher(address(number), queue(number))
			check(err)
			t.send(publishes[number], make([]byte, bodyBytes), time.Now())
		}()
	}
	connected.Wait()
	return publishes
}

func (t *traffic) produce(publish func([]byte) error) {
	body := make([]byte, bodyBytesMax)
	crypto.Read(body)
	for due := time.Now(); ; {
		if *rate > 0 { // latency counts from when a message is due, even if its publisher still awaits a confirm
			due = due.Add(time.Duration(rand.ExpFloat64() * float64(*publishers) / *rate * float64(time.Second)))
			time.Sleep(time.Until(due))
		} else {
			for *consumers > 0 && t.backlog.Load() > backlogMax {
				time.Sleep(time.Duration(5+rand.IntN(20)) * time.Millisecond)
			}
			due = time.Now()
		}
		if t.ends.Load() {
			return
		}
		t.send(publish, body[:randomSize()], due)
	}
}

func (t *traffic) send(publish func([]byte) error, body []byte, due time.Time) {
	binary.LittleEndian.PutUint64(body, uint64(due.UnixNano()))
	t.backlog.Add(copies())
	check(publish(body))
	if t.measures.Load() {
		t.confirmed.add(due)
	}
}

func (t *traffic) receive(body []byte) bool {
	due := time.Unix(0, int64(binary.LittleEndian.Uint64(body)))
	if due.After(t.began) { // else an earlier run left it
		t.backlog.Add(-1)
		if t.measures.Load() {
			t.received.add(due)
		}
	}
	return true
}
