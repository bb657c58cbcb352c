package example;

import org.springframework.amqp.core.Queue;
import org.springframework.amqp.core.QueueBuilder;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;

/** Two services in one jar. The profile "producer" or "worker" selects one. */
@SpringBootApplication
public class App {
    static final String QUEUE = "jobs";

    public static void main(String[] arguments) {
        SpringApplication.run(App.class, arguments);
    }

    @Bean
    Queue queue() {
        return QueueBuilder.durable(QUEUE).quorum().build();
    }
}
