framework:
  messenger:
    reset_on_message: true
    transports:
      jobs:
        dsn: '%env(AMQP_URL)%/%%2f/jobs'
        options:
          confirm_timeout: 10
          # Without these, a call on a dead connection can wait forever.
          connect_timeout: 10
          read_timeout: 10
          write_timeout: 10
          rpc_timeout: 10
          queues:
            jobs:
              arguments: { x-queue-type: quorum }
    routing:
      App\Job: jobs

services:
  _defaults: { autowire: true, autoconfigure: true }
  App\JobHandler: ~
  App\ProduceCommand: ~
