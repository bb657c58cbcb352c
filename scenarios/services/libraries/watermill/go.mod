module example.com/app

go 1.26.0

require (
	github.com/ThreeDotsLabs/watermill v1.5.1
	github.com/ThreeDotsLabs/watermill-amqp/v3 v3.0.2
)

require github.com/rabbitmq/amqp091-go v1.17.0 // indirect
