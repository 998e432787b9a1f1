// Measures one figure on one queue with a broker's Go client, as tests/bench/peers/figures.py does in Python.
//
//	measure [-ca FILE] BROKER ADDRESS QUEUE FIGURE SECONDS
//
// It prints the figure's values on one line.
package main

import (
	"crypto/tls"
	"encoding/binary"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"sybline/bench/peers/trust"
)

const (
	pace        = 500 // messages a second, for latency
	prefetch    = 10_000
	unconfirmed = 4000 // messages sent without waiting
	poolSize    = 256
	warmUpShare = 0.2
)

// A program's connection to a broker, for one queue.
type program interface {
	// publish returns once the broker has confirmed the message.
	publish(body []byte) error
	// publishMany sends without waiting for each confirm until next returns nil, then waits for all.
	publishMany(next func() []byte) error
	// consume acknowledges each message after handle. It returns when handle returns false and the broker has all acks.
	consume(handle func(body []byte) bool) error
	close()
}

// A caller is a program whose publish joins messages, and which can also make one call for each.
type caller interface {
	call(body []byte) error
}

var brokers = map[string]func(address, queue string) (program, error){
	"jetstream": connectJetStream,
	"rabbitmq":  connectRabbitMQ,
	"sybline":   connectSybline,
}

type measurement func(connect func() program, duration time.Duration) []float64

var figures = map[string]measurement{
	"one":             awaiting(1),
	"tasks-8":         awaiting(8),
	"calls-8":         calling(8),
	"tasks-64":        awaiting(64),
	"tasks-1024":      awaiting(1024),
	"send-1k":         sending(1024, 1024),
	"send-100":        sending(100, 100),
	"send-random-1k":  sending(512, 1536),
	"send-random-100": sending(50, 150),
	"latency":         latency,
	"backlog":         backlog,
}

var secure *tls.Config // nil without TLS

func main() {
	flag.Parse()
	if flag.NArg() != 5 {
		fail(fmt.Errorf("usage: measure [-ca FILE] BROKER ADDRESS QUEUE FIGURE SECONDS"))
	}
	open, measure := brokers[flag.Arg(0)], figures[flag.Arg(3)]
	seconds, err := strconv.ParseFloat(flag.Arg(4), 64)
	if open == nil || measure == nil || err != nil {
		fail(fmt.Errorf("unknown broker, figure or time: %v", os.Args[1:]))
	}
	secure, err = trust.Config()
	check(err)
	connect := func() program {
		connected, err := open(flag.Arg(1), flag.Arg(2))
		check(err)
		return connected
	}
	for _, value := range measure(connect, time.Duration(seconds*float64(time.Second))) {
		fmt.Print(value, " ")
	}
	fmt.Println()
}

func check(err error) {
	if err != nil {
		fail(err)
	}
}

func fail(err error) {
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

// awaiting measures goroutines that each await their OK before they publish again.
func awaiting(tasks int) measurement {
	return func(connect func() program, duration time.Duration) []float64 {
		client := connect()
		defer client.close()
		times, took := warmAndPublish(slices.Repeat([]publish{client.publish}, tasks), duration)
		if tasks == 1 {
			return []float64{percentile(times, 50)}
		}
		return []float64{float64(len(times)) / took.Seconds()}
	}
}

// calling measures programs with a connection each, which make one call for each message and await its OK.
func calling(programs int) measurement {
	return func(connect func() program, duration time.Duration) []float64 {
		var calls []publish
		for range programs {
			client := connect()
			defer client.close()
			call := client.publish
			if joining, ok := client.(caller); ok {
				call = joining.call
			}
			calls = append(calls, call)
		}
		times, took := warmAndPublish(calls, duration)
		return []float64{float64(len(times)) / took.Seconds()}
	}
}

type publish func(body []byte) error

func warmAndPublish(tasks []publish, duration time.Duration) ([]time.Duration, time.Duration) {
	publishFor(tasks, min(duration/4, time.Second/2))
	return publishFor(tasks, duration)
}

func publishFor(tasks []publish, duration time.Duration) ([]time.Duration, time.Duration) {
	body := randomBody(1024, 1024)
	var all []time.Duration
	var lock sync.Mutex
	var running sync.WaitGroup
	start := time.Now()
	for _, publish := range tasks {
		running.Go(func() {
			var times []time.Duration
			for time.Since(start) < duration {
				began := time.Now()
				check(publish(body))
				times = append(times, time.Since(began))
			}
			lock.Lock()
			defer lock.Unlock()
			all = append(all, times...)
		})
	}
	running.Wait()
	return all, time.Since(start)
}

// sending measures one goroutine that sends bodies of low to high bytes without waiting.
func sending(low, high int) measurement {
	return func(connect func() program, duration time.Duration) []float64 {
		client := connect()
		defer client.close()
		send(client, low, high, time.Duration(float64(duration)*warmUpShare))
		start := time.Now()
		sent := send(client, low, high, duration)
		return []float64{float64(sent) / time.Since(start).Seconds()}
	}
}

func send(client program, low, high int, duration time.Duration) int {
	pool := make([][]byte, poolSize)
	for i := range pool {
		pool[i] = randomBody(low, high)
	}
	sent, start := 0, time.Now()
	check(client.publishMany(func() []byte {
		if time.Since(start) >= duration {
			return nil
		}
		sent++
		return pool[sent%poolSize]
	}))
	return sent
}

// latency measures from before a publish to its receipt, at a steady pace, in one process.
func latency(connect func() program, duration time.Duration) []float64 {
	consumer, producer := connect(), connect()
	defer consumer.close()
	defer producer.close()
	count := int(pace * duration.Seconds() * (1 + warmUpShare))
	origin := time.Now()
	var times []time.Duration
	var running sync.WaitGroup
	running.Go(func() {
		check(consumer.consume(func(body []byte) bool {
			times = append(times, time.Since(origin)-time.Duration(binary.LittleEndian.Uint64(body)))
			return len(times) < count
		}))
	})
	for number := range count {
		time.Sleep(time.Until(origin.Add(time.Duration(number) * time.Second / pace)))
		running.Go(func() {
			body := make([]byte, 1024)
			binary.LittleEndian.PutUint64(body, uint64(time.Since(origin)))
			check(producer.publish(body))
		})
	}
	running.Wait()
	counted := times[int(pace*duration.Seconds()*warmUpShare):]
	return []float64{percentile(counted, 50), percentile(counted, 99)}
}

// backlog fills the queue, then consumes and acknowledges all of it.
func backlog(connect func() program, duration time.Duration) []float64 {
	client := connect()
	filled := send(client, 1024, 1024, duration)
	client.close()
	client = connect()
	defer client.close()
	start, left := time.Now(), filled
	check(client.consume(func([]byte) bool {
		left--
		return left > 0
	}))
	return []float64{float64(filled) / time.Since(start).Seconds()}
}

func randomBody(low, high int) []byte {
	body := make([]byte, low+rand.IntN(high-low+1))
	for i := range body {
		body[i] = byte(rand.Uint32())
	}
	return body
}

// percentile returns a percentile in milliseconds, by nearest rank.
func percentile(times []time.Duration, percent int) float64 {
	slices.Sort(times)
	return times[min(len(times)-1, len(times)*percent/100)].Seconds() * 1000
}
