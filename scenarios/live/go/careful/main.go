// A shop that survives the loss of a node. It uses publisher confirms, retries, acks after the work, and reconnects.
//
//	ferret live builtin:live/first-node.toml -- go run ./careful
//
// Needs github.com/rabbitmq/amqp091-go (go mod tidy). Exits with status 0 once every order has been processed.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

var (
	urls     = strings.Split(os.Getenv("AMQP_URLS"), ",")
	lock     sync.Mutex
	placed   = map[int]bool{}
	workedOn = map[int]bool{}
	all      bool // whether all orders have been placed
)

// connect tries the nodes in turn, and backs off while none accepts the connection.
func connect() (*amqp.Connection, *amqp.Channel) {
	for turn, pause := 0, 100*time.Millisecond; ; turn++ {
		connection, err := amqp.Dial(urls[turn%len(urls)])
		if err == nil {
			channel, err := connection.Channel()
			if err == nil {
				if _, err = channel.QueueDeclare("shop", true, false, false, false, nil); err == nil {
					return connection, channel
				}
			}
			connection.Close()
		}
		time.Sleep(pause)
		if pause < time.Second {
			pause *= 2
		}
	}
}

// placeOrders republishes each order until the broker has confirmed it.
func placeOrders(ends time.Time) {
	for number := 1; time.Now().Before(ends); {
		connection, channel := connect()
		confirms := channel.NotifyPublish(make(chan amqp.Confirmation, 1))
		if channel.Confirm(false) == nil {
			for time.Now().Before(ends) && place(channel, confirms, number) {
				number++
				time.Sleep(20 * time.Millisecond)
			}
		}
		connection.Close()
	}
	lock.Lock()
	defer lock.Unlock()
	all = true
}

// place publishes an order and waits for its confirm, with a timeout. It avoids DeferredConfirmation, which in
// amqp091-go 1.5 can miss an early confirm and then wait forever.
func place(channel *amqp.Channel, confirms <-chan amqp.Confirmation, number int) bool {
	order := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte(strconv.Itoa(number))}
	if channel.PublishWithContext(context.Background(), "", "shop", false, false, order) != nil {
		return false
	}
	select {
	case confirmation, open := <-confirms:
		if !open || !confirmation.Ack {
			return false
		}
	case <-time.After(10 * time.Second):
		return false
	}
	lock.Lock()
	defer lock.Unlock()
	placed[number] = true
	return true
}

func isDone() bool {
	lock.Lock()
	defer lock.Unlock()
	for order := range placed {
		if !workedOn[order] {
			return false
		}
	}
	return all
}

// work acks each order after processing it. A duplicate delivery has no further effect.
func work() {
	for !isDone() {
		connection, channel := connect()
		orders, err := channel.Consume("shop", "", false, false, false, false, nil)
		for open := err == nil; open && !isDone(); {
			select {
			case order, ok := <-orders:
				if open = ok; ok {
					number, _ := strconv.Atoi(string(order.Body))
					lock.Lock()
					workedOn[number] = true
					lock.Unlock()
					order.Ack(false) // if the ack fails, the order is redelivered
				}
			case <-time.After(100 * time.Millisecond):
			}
		}
		connection.Close()
	}
}

func main() {
	seconds, err := strconv.Atoi(os.Getenv("SECONDS_OF_WORK"))
	if err != nil {
		seconds = 12
	}
	go placeOrders(time.Now().Add(time.Duration(seconds) * time.Second))
	work()
	fmt.Printf("%d orders were placed, %d were worked on\n", len(placed), len(workedOn))
}
