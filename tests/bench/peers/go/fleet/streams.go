package main

import (
	"flag"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

var (
	streamStart = flag.String("stream", "", "use one stream instead of queues, which each consumer reads from first or next")
	retained    = flag.Int64("retained", 100_000, "messages that the scenario fill publishes, and that backlog reads")
)

// copies returns how many consumers get each message.
func copies() int64 {
	if *streamStart == "" {
		return 1
	}
	return int64(*consumers)
}

// fill publishes the messages for backlog.
func fill() figures {
	var sent atomic.Int64
	var done sync.WaitGroup
	for _, publish := range (&traffic{}).connect() {
		done.Add(1)
		go func() {
			defer done.Done()
			for body := make([]byte, bodyBytesMax); sent.Add(1) <= *retained; {
				check(publish(body[:randomSize()]))
			}
		}()
	}
	done.Wait()
	return figures{}
}

// backlog reads a stream with one consumer, again and again for the length of a phase.
func backlog() figures {
	mark("flow")
	began, passes := time.Now(), int64(0)
	for ; time.Since(began) < phase(); passes++ {
		var read atomic.Int64
		handle := func([]byte) bool { return read.Add(1) < *retained }
		go func() { check(newClient().consume(address(0), queue(0), func() {}, handle)) }()
		if !within(4*callTimeout, func() bool { return read.Load() >= *retained }) {
			check(fmt.Errorf("only %d of %d messages came", read.Load(), *retained))
		}
	}
	result := figures{"seconds": time.Since(began).Seconds(), "received": float64(passes * *retained)}
	mark("end")
	time.Sleep(lastAcks)
	return result
}
