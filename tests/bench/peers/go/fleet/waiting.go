package main

import (
	"bufio"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"sync"
	"sync/atomic"
	"time"
)

const (
	connectTimeout     = 5 * time.Minute // for all consumers
	serveTimeout       = 90 * time.Second
	settle             = 2 * time.Second
	publishersPerQueue = 5
)

var digits = regexp.MustCompile(`\d+`)

// workers are consumers that reconnect after every failure, and never ack: each holds one message, as in a long task.
type workers struct {
	subscribed, served atomic.Int64
	lock               sync.Mutex
	errors             map[string]int
}

// idle measures consumers while they wait, and while each holds a message.
func idle() figures {
	w, result := startWorkers()
	mark("wait")
	time.Sleep(phase())
	mark("serve")
	if !w.serve(result, 1) {
		w.reportErrors(result)
		check(fmt.Errorf("only %d of %d consumers got a message", w.served.Load(), *consumers))
	}
	time.Sleep(settle)
	mark("hold")
	time.Sleep(phase())
	mark("end")
	w.reportErrors(result)
	return result
}

// failover measures the time from the death of a member until every consumer has received a new message.
func failover() figures {
	w, result := startWorkers()
	mark("kill")
	_, err := bufio.NewReader(os.Stdin).ReadString('\n') // the member is dead
	check(err)
	w.serve(result, 2) // the broker may deliver to dead consumers too
	mark("end")
	w.reportErrors(result)
	return result
}

func startWorkers() (*workers, figures) {
	w := &workers{errors: map[string]int{}}
	mark("connect")
	began := time.Now()
	await := func(count int) {
		if !within(connectTimeout-time.Since(began), func() bool { return w.subscribed.Load() >= int64(count) }) {
			w.reportErrors(figures{})
			check(fmt.Errorf("only %d of %d consumers connected", w.subscribed.Load(), *consumers))
		}
	}
	for number := range *consumers {
		await(number - connectingMax)
		go w.work(number)
	}
	await(*consumers)
	result := figures{"connect_s": time.Since(began).Seconds()}
	time.Sleep(settle)
	return w, result
}

func (w *workers) work(number int) {
	program := newClient()
	subscribed, served := sync.OnceFunc(func() { w.subscribed.Add(1) }), sync.OnceFunc(func() { w.served.Add(1) })
	w.retry(number, func(address string) error {
		return program.consume(address, queue(number), subscribed, func([]byte) bool { served(); return false })
	})
}

// serve publishes `each` messages per consumer, and reports whether all consumers got one in time.
func (w *workers) serve(result figures, each int) bool {
	began, count := time.Now(), *queues*publishersPerQueue
	for number := range count {
		go func() {
			program, left := newClient(), each*((*consumers+count-1)/count)
			w.retry(number, func(address string) error {
				publish, err := program.publisher(address, queue(number))
				for err == nil && left > 0 {
					if err = publish(make([]byte, bodyBytes)); err == nil {
						left--
					}
				}
				return err
			})
		}()
	}
	all := within(serveTimeout, func() bool { return w.served.Load() == int64(*consumers) })
	result["served"] = float64(w.served.Load())
	if all {
		result["served_s"] = time.Since(began).Seconds()
	}
	return all
}

// retry repeats work on the next member until it succeeds, with the backoff of the Python client.
func (w *workers) retry(number int, work func(address string) error) {
	for pause := 50 * time.Millisecond; ; pause = min(2*pause, time.Second) {
		err := work(address(number))
		if err == nil {
			return
		}
		w.lock.Lock()
		w.errors[digits.ReplaceAllString(err.Error(), "N")]++
		w.lock.Unlock()
		time.Sleep(pause/2 + rand.N(pause/2))
		number++
	}
}

func (w *workers) reportErrors(result figures) {
	w.lock.Lock()
	defer w.lock.Unlock()
	result["retries"] = 0
	for text, count := range w.errors {
		fmt.Fprintf(os.Stderr, "%d times: %s\n", count, text)
		result["retries"] += float64(count)
	}
}
