// The shop of ../careful with three common mistakes: no publisher confirms, automatic acks, and no reconnect.
//
//	ferret live builtin:live/first-node.toml -- go run ./careless
//
// Ferret reports the messages that it loses. Needs github.com/rabbitmq/amqp091-go (go mod tidy).
package main

import (
	"context"
	"log"
	"os"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

func channel() *amqp.Channel {
	connection, err := amqp.Dial(os.Getenv("AMQP_URL"))
	if err != nil {
		log.Fatal(err)
	}
	channel, err := connection.Channel()
	if err != nil {
		log.Fatal(err)
	}
	channel.QueueDeclare("shop", true, false, false, false, nil)
	return channel
}

func main() {
	orders, work := channel(), channel()
	done, err := work.Consume("shop", "", true, false, false, false, nil)
	if err != nil {
		log.Fatal(err)
	}
	go func() {
		for range done {
		}
	}()
	for ends := time.Now().Add(12 * time.Second); time.Now().Before(ends); time.Sleep(5 * time.Millisecond) {
		orders.PublishWithContext(context.Background(), "", "shop", false, false, amqp.Publishing{Body: []byte("an order")})
	}
}
