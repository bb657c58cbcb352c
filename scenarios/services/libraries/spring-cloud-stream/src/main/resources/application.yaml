spring:
  config.activate.on-profile: producer
  rabbitmq:
    publisher-confirm-type: correlated
    publisher-returns: true
  cloud.stream:
    output-bindings: jobs-out-0
    bindings.jobs-out-0.destination: jobs
    rabbit.bindings.jobs-out-0.producer.use-confirm-header: true
---
spring:
  config.activate.on-profile: worker
  cloud.function.definition: work
  cloud.stream:
    bindings.work-in-0:
      destination: jobs
      group: workers
    rabbit.bindings.work-in-0.consumer:
      quorum.enabled: true
      # Without a dead-letter queue, the binder drops a message after three failed attempts.
      auto-bind-dlq: true
      dlq-quorum.enabled: true
