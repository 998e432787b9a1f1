package main

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// What an ordinary application sends and declares, the same for all brokers.
const (
	bodyBytes    = 1024 // on average
	bodyBytesMax = bodyBytes * 3 / 2
	contentType  = "application/json"
	eventType    = "order.created"

	deadLetterExchange = "amq.fanout"
	maxAttempts        = 5
	messageTTL         = 24 * time.Hour
)

func randomSize() int { return bodyBytesMax - rand.IntN(bodyBytes+1) }

// randomGroups returns the group of one message, or nil without the flag -groups.
func randomGroups() []string {
	if *groups == 0 {
		return nil
	}
	return []string{fmt.Sprint("tenant-", rand.IntN(*groups))}
}

// newIDs returns a message id and a W3C trace context.
func newIDs() (id, traceparent string) {
	id = fmt.Sprintf("%016x%016x", rand.Uint64(), rand.Uint64())
	return id, "00-" + id + "-" + id[:16] + "-01"
}

// newHeaders returns the metadata of a message for a protocol that has no properties.
func newHeaders() map[string]string {
	id, traceparent := newIDs()
	headers := map[string]string{"message-id": id, "content-type": contentType, "traceparent": traceparent, "event": eventType}
	if *job != "" {
		headers["task"] = *job
	}
	if *unique {
		headers["x-deduplication-header"] = id
	}
	return headers
}
