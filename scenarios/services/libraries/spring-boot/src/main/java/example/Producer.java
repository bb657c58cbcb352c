package example;

import java.util.concurrent.TimeUnit;
import org.springframework.amqp.core.MessagePostProcessor;
import org.springframework.amqp.rabbit.connection.CorrelationData;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.context.annotation.Profile;
import org.springframework.http.HttpStatus;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;

/** Accepts a job only after the broker has confirmed it. The caller repeats a request that fails. */
@RestController
@Profile("producer")
class Producer {
    private final RabbitTemplate rabbit;

    Producer(RabbitTemplate rabbit) {
        this.rabbit = rabbit;
    }

    @PostMapping("/jobs/{job}")
    ResponseEntity<Void> submit(@PathVariable String job) throws Exception {
        var correlation = new CorrelationData();
        MessagePostProcessor withId = message -> {
            message.getMessageProperties().setMessageId(job);
            return message;
        };
        rabbit.convertAndSend("", App.QUEUE, job, withId, correlation);

        var confirm = correlation.getFuture().get(10, TimeUnit.SECONDS);
        if (!confirm.ack() || correlation.getReturned() != null) {
            return ResponseEntity.status(HttpStatus.SERVICE_UNAVAILABLE).build();
        }
        return ResponseEntity.accepted().build();
    }
}
