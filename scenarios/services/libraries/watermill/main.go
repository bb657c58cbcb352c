// A worker and a producer on Watermill. Usage: app worker|producer
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/plugin"
)

const jobs = 6

var (
	data   = os.Getenv("FERRET_DATA")
	logger = watermill.NewStdLogger(false, false)
)

func main() {
	config := amqp.NewDurableQueueConfig(os.Getenv("AMQP_URL"))
	// With a quorum queue, the default marshaler refuses every redelivery: see redelivery-refused.toml.
	config.Queue.Arguments = map[string]any{"x-queue-type": "quorum"}
	config.Publish.ConfirmDelivery = true
	// The pool can lose its channels: see pool-leak.toml.
	config.Publish.ChannelPoolSize = 1

	run := produce
	if os.Args[1] == "worker" {
		run = work
	}

	// The library reconnects by itself, but it returns the errors of the start-up.
	for err := run(config); err != nil; err = run(config) {
		log.Printf("cannot start: %v", err)
		time.Sleep(5 * time.Second)
	}
}

func work(config amqp.Config) error {
	subscriber, err := amqp.NewSubscriber(config, logger)
	if err != nil {
		return err
	}
	defer subscriber.Close()

	router, err := message.NewRouter(message.RouterConfig{}, logger)
	if err != nil {
		return err
	}
	router.AddPlugin(plugin.SignalsHandler)

	// The router acks a message when its handler returns nil.
	router.AddConsumerHandler("work", "jobs", subscriber, func(job *message.Message) error {
		time.Sleep(100 * time.Millisecond)
		store(string(job.Payload) + ".done")
		return nil
	})
	return router.Run(context.Background())
}

func produce(config amqp.Config) error {
	publisher, err := amqp.NewPublisher(config, logger)
	if err != nil {
		return err
	}
	defer publisher.Close()

	for number := 1; number <= jobs; number++ {
		job := fmt.Sprintf("job-%d", number)
		for !isStored(job + ".sent") {
			if err := publisher.Publish("jobs", message.NewMessage(job, []byte(job))); err != nil {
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
