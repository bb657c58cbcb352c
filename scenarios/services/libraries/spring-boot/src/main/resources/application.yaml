spring:
  config.activate.on-profile: producer
  autoconfigure.exclude: org.springframework.boot.jdbc.autoconfigure.DataSourceAutoConfiguration
  rabbitmq:
    publisher-confirm-type: correlated
    publisher-returns: true
---
spring:
  config.activate.on-profile: worker
  main.web-application-type: none
