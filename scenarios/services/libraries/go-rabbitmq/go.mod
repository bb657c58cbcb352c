module example.com/app

go 1.26.0

require github.com/wagslane/go-rabbitmq v0.16.1

require github.com/rabbitmq/amqp091-go v1.12.0 // indirect
