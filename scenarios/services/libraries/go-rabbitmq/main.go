// A worker and a producer on go-rabbitmq. Usage: app worker|producer
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"time"

	"github.com/wagslane/go-rabbitmq"
)

const jobs = 8

var data = os.Getenv("FERRET_DATA")

func main() {
	// The library reconnects by itself, but it returns the errors of the start-up.
	for err := run(); err != nil; err = run() {
		log.Printf("cannot start: %v", err)
		time.Sleep(5 * time.Second)
	}
}

func run() error {
	connection, err := rabbitmq.NewConn(os.Getenv("AMQP_URL"))
	if err != nil {
		return err
	}
	defer connection.Close()
	if os.Args[1] == "worker" {
		return work(connection)
	}
	return produce(connection)
}

func work(connection *rabbitmq.Conn) error {
	consumer, err := rabbitmq.NewConsumer(connection, "jobs",
		rabbitmq.WithConsumerOptionsQueueDurable,
		rabbitmq.WithConsumerOptionsQueueQuorum,
		rabbitmq.WithConsumerOptionsQOSPrefetch(5))
	if err != nil {
		return err
	}
	defer consumer.Close()
	return consumer.Run(func(delivery rabbitmq.Delivery) rabbitmq.Action {
		time.Sleep(100 * time.Millisecond)
		store(string(delivery.Body) + ".done")
		return rabbitmq.Ack
	})
}

func produce(connection *rabbitmq.Conn) error {
	publisher, err := rabbitmq.NewPublisher(connection, rabbitmq.WithPublisherOptionsConfirm)
	if err != nil {
		return err
	}
	defer publisher.Close()
	for number := 1; number <= jobs; number++ {
		job := fmt.Sprintf("job-%d", number)
		for !isStored(job + ".sent") {
			if err := publish(publisher, job); err != nil {
				log.Printf("%s failed: %v", job, err)
				time.Sleep(5 * time.Second)
				continue
			}
			store(job + ".sent")
			time.Sleep(200 * time.Millisecond)
		}
	}
	return nil
}

func publish(publisher *rabbitmq.Publisher, job string) error {
	confirms, err := publisher.PublishWithDeferredConfirmWithContext(context.Background(), []byte(job), []string{"jobs"},
		rabbitmq.WithPublishOptionsPersistentDelivery,
		rabbitmq.WithPublishOptionsMessageID(job))
	if err != nil {
		return err
	}
	if confirms[0] == nil || !confirms[0].Wait() {
		return errors.New("not confirmed")
	}
	return nil
}

func store(name string) {
	file, err := os.Create(filepath.Join(data, name))
	check(err)
	check(file.Sync())
	check(file.Close())
}

func isStored(name string) bool {
	_, err := os.Stat(filepath.Join(data, name))
	return err == nil
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
