package example;

import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;
import org.springframework.amqp.AmqpException;
import org.springframework.amqp.rabbit.connection.CorrelationData;
import org.springframework.amqp.support.AmqpHeaders;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.stream.function.StreamBridge;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Profile;
import org.springframework.messaging.MessagingException;
import org.springframework.messaging.support.MessageBuilder;

/** A worker and a producer on Spring Cloud Stream. The profile "worker" or "producer" selects one. */
@SpringBootApplication
public class App {
    public static void main(String[] arguments) {
        var context = SpringApplication.run(App.class, arguments);
        if (context.getEnvironment().matchesProfiles("producer")) {
            try (context) {
                var bridge = context.getBean(StreamBridge.class);
                Jobs.sendAll(job -> publish(bridge, job));
            }
        }
    }

    /** The binder acks a message when this function returns. */
    @Bean
    @Profile("worker")
    Consumer<String> work() {
        return Jobs::work;
    }

    private static boolean publish(StreamBridge bridge, String job) {
        var correlation = new CorrelationData();
        var message = MessageBuilder.withPayload(job)
                .setHeader(AmqpHeaders.MESSAGE_ID, job)
                .setHeader(AmqpHeaders.PUBLISH_CONFIRM_CORRELATION, correlation)
                .build();

        try {
            bridge.send("jobs-out-0", message);
            var confirm = correlation.getFuture().get(10, TimeUnit.SECONDS);
            return confirm.ack() && correlation.getReturned() == null;
        } catch (AmqpException | MessagingException | ExecutionException | TimeoutException error) {
            System.err.println(job + " failed: " + error);
            return false;
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
            return false;
        }
    }
}
