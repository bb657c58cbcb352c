package example;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.rabbitmq.client.Channel;
import com.rabbitmq.client.Connection;
import com.rabbitmq.client.ConnectionFactory;
import com.rabbitmq.client.DeliverCallback;
import com.rabbitmq.client.MessageProperties;
import com.rabbitmq.client.ShutdownSignalException;
import java.io.IOException;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeoutException;

/** A worker and a producer on RabbitMQ's Java client. Usage: App worker|producer */
public class App {
    private static final String QUEUE = "jobs";

    public static void main(String[] arguments) throws Exception {
        var factory = new ConnectionFactory();
        factory.setUri(System.getenv("AMQP_URL"));

        // Automatic recovery is on by default. It does not cover the start-up, a channel error or a cancelled consumer.
        while (true) {
            Connection connection = null;
            try {
                connection = factory.newConnection();
                Channel channel = connection.createChannel();
                channel.queueDeclare(QUEUE, true, false, false, Map.of("x-queue-type", "quorum"));
                if (arguments[0].equals("producer")) {
                    channel.confirmSelect();
                    Jobs.sendAll(job -> publish(channel, job));
                    return;
                }
                consume(channel);
            } catch (IOException | TimeoutException | ShutdownSignalException error) {
                System.err.println("cannot start: " + error);
            } finally {
                if (connection != null) {
                    connection.abort(5000);
                }
            }
            Thread.sleep(5000);
        }
    }

    /** Returns when the broker has cancelled the consumer, or has closed only the channel. */
    private static void consume(Channel channel) throws IOException, InterruptedException {
        var ended = new CountDownLatch(1);
        channel.addShutdownListener(cause -> {
            if (!cause.isHardError()) {
                ended.countDown();
            }
        });

        DeliverCallback work = (consumerTag, delivery) -> {
            Jobs.work(new String(delivery.getBody(), UTF_8));
            channel.basicAck(delivery.getEnvelope().getDeliveryTag(), false);
        };
        channel.basicQos(5);
        channel.basicConsume(QUEUE, false, work, consumerTag -> ended.countDown());
        ended.await();
    }

    private static boolean publish(Channel channel, String job) {
        var properties = MessageProperties.PERSISTENT_TEXT_PLAIN.builder().messageId(job).build();
        try {
            channel.basicPublish("", QUEUE, properties, job.getBytes(UTF_8));
            return channel.waitForConfirms(10_000);
        } catch (IOException | TimeoutException | ShutdownSignalException error) {
            System.err.println(job + " failed: " + error);
            return false;
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
            return false;
        }
    }
}
