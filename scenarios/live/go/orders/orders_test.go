// A test that injects its own fault: a confirmed order must survive the loss of a node.
//
//	ferret live builtin:live/from-tests.toml -- go test ./orders
//
// Needs github.com/rabbitmq/amqp091-go (go mod tidy). AMQP_URLS and FERRET_URL come from Ferret.
package orders

import (
	"context"
	"encoding/json"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// ferret calls Ferret's HTTP API: a POST with step as the body, or a GET if there is no step.
func ferret(t *testing.T, path, step string) map[string]any {
	t.Helper()
	url := os.Getenv("FERRET_URL") + path
	answer, err := http.Get(url)
	if step != "" {
		answer, err = http.Post(url, "application/json", strings.NewReader(step))
	}
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	told := map[string]any{}
	if err := json.NewDecoder(answer.Body).Decode(&told); err != nil || answer.StatusCode != http.StatusOK {
		t.Fatal(answer.Status, told, err)
	}
	return told
}

// channel opens a channel on the first node that accepts a connection.
func channel(t *testing.T) *amqp.Channel {
	t.Helper()
	for _, url := range strings.Split(os.Getenv("AMQP_URLS"), ",") {
		if connection, err := amqp.Dial(url); err == nil {
			if channel, err := connection.Channel(); err == nil {
				t.Cleanup(func() { connection.Close() })
				return channel
			}
		}
	}
	t.Fatal("no node answers")
	return nil
}

func TestAnOrderOutlivesTheNodeThatTookIt(t *testing.T) {
	before := channel(t)
	quorum := amqp.Table{"x-queue-type": "quorum"}
	if _, err := before.QueueDeclare("orders", true, false, false, false, quorum); err != nil {
		t.Fatal(err)
	}
	if err := before.Confirm(false); err != nil {
		t.Fatal(err)
	}
	safe := before.NotifyPublish(make(chan amqp.Confirmation, 1))
	order := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte("two coffees")}
	if err := before.PublishWithContext(context.Background(), "", "orders", false, false, order); err != nil {
		t.Fatal(err)
	}
	if !(<-safe).Ack {
		t.Fatal("the order was refused")
	}
	ferret(t, "/faults", `{"kill": {"node": "leader:orders"}, "for": "3s"}`)
	orders, err := channel(t).Consume("orders", "", false, false, false, false, nil)
	if err != nil {
		t.Fatal(err)
	}
	select {
	case order := <-orders:
		if string(order.Body) != "two coffees" {
			t.Fatal(string(order.Body))
		}
		if err := order.Ack(false); err != nil {
			t.Fatal(err)
		}
	case <-time.After(20 * time.Second):
		t.Fatal("the order never came")
	}
}

func TestNothingWasLost(t *testing.T) {
	if told := ferret(t, "/verdict", ""); told["verdict"] != "pass" {
		t.Fatal(told["reasons"])
	}
}
