// Fleet produces the load of many pods: each program has its own connection, and every message travels alone.
//
//	fleet -addresses HOST:PORT,... -user NAME -password TEXT [flags]
//
// It prints "mark NAME" when a phase begins, so that tests/bench/peers/fleet.py can read the members' CPU time, and
// then its figures as one line of JSON. Its queues stay, and the next run reuses them.
package main

import (
	"crypto/tls"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"sybline/bench/peers/trust"
)

var (
	scenario   = flag.String("scenario", "flow", "flow, idle, failover, fill or backlog")
	protocol   = flag.String("protocol", "sybline", "sybline, rabbitmq or jetstream")
	addresses  = flag.String("addresses", "", "comma-separated members; connections use them in turn")
	user       = flag.String("user", "sybline", "user name")
	password   = flag.String("password", "", "the user's password")
	unary      = flag.Bool("unary", false, "publish to Sybline with SubmitMessage instead of a stream")
	queues     = flag.Int("queues", 1, "number of queues")
	publishers = flag.Int("publishers", 200, "connections that publish one message and await its confirm")
	consumers  = flag.Int("consumers", 50, "connections that ack each message separately")
	groups     = flag.Int("groups", 0, "give each message of a Publish RPC one of so many groups, at random")
	unique     = flag.Bool("unique", false, "give each message of a Publish RPC a unique key of its own")
	job        = flag.String("job", "", "give each message this job name, in Celery's header")
	prefetch   = flag.Int("prefetch", 10, "unacked messages per consumer")
	rate       = flag.Float64("rate", 0, "messages per second, at random times; 0: as many as the consumers take")
	seconds    = flag.Float64("seconds", 3, "length of each measured phase")
	vhost      = flag.String("vhost", "", "an existing virtual host of Sybline or RabbitMQ, instead of the default one")
)

const (
	callTimeout   = 30 * time.Second
	connectingMax = 32 // connections that are being opened at once
)

// A client is one program, with one connection at a time.
type client interface {
	declare(address, queue string) error
	// publisher returns a function that returns after the confirm. After an error, the function is of no further use.
	publisher(address, queue string) (func(body []byte) error, error)
	// consume calls subscribed, and then acks each message for which handle returns true. It returns only an error.
	consume(address, queue string, subscribed func(), handle func(body []byte) bool) error
}

type figures map[string]float64

var clients = map[string]func() client{
	"sybline":   func() client { return &syblineClient{} },
	"rabbitmq":  func() client { return rabbitMQClient{} },
	"jetstream": func() client { return jetStreamClient{} },
}

var scenarios = map[string]func() figures{"flow": flow, "idle": idle, "failover": failover, "fill": fill, "backlog": backlog}

var secure *tls.Config // nil without TLS

func main() {
	flag.Parse()
	if clients[*protocol] == nil || scenarios[*scenario] == nil || *addresses == "" || *queues < 1 || flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	if *vhost != "" && *protocol == "jetstream" {
		check(fmt.Errorf("-vhost %s: JetStream has no virtual hosts", *vhost))
	}
	var err error
	secure, err = trust.Config()
	check(err)
	for number := range *queues { // on each member in turn, which spreads the leaders of RabbitMQ's queues
		check(newClient().declare(address(number), queue(number)))
	}
	check(json.NewEncoder(os.Stdout).Encode(scenarios[*scenario]()))
}

func newClient() client { return clients[*protocol]() }

func address(number int) string {
	all := strings.Split(*addresses, ",")
	return all[number%len(all)]
}

func queue(number int) string {
	if *streamStart != "" {
		return "stream"
	}
	return fmt.Sprintf("%s-%d-%d", *scenario, *queues, number%*queues)
}

func phase() time.Duration { return time.Duration(*seconds * float64(time.Second)) }

func mark(name string) { fmt.Println("mark", name) }

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// within reports whether a condition comes true before the timeout.
func within(timeout time.Duration, isReached func() bool) bool {
	for began := time.Now(); !isReached(); time.Sleep(2 * time.Millisecond) {
		if time.Since(began) > timeout {
			return false
		}
	}
	return true
}
