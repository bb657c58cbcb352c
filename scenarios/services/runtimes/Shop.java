// A Java client that retries each order until it is confirmed, and exits when it has consumed all of them.

import com.rabbitmq.client.Channel;
import com.rabbitmq.client.Connection;
import com.rabbitmq.client.ConnectionFactory;
import com.rabbitmq.client.MessageProperties;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.LockSupport;

public class Shop {
    static final int ORDERS = 100;
    static final Set<String> consumed = ConcurrentHashMap.newKeySet();
    static int confirmed = 0;

    interface Work {
        void run(Channel channel) throws Exception;
    }

    public static void main(String[] arguments) {
        new Thread(() -> withRetries(Shop::publish)).start();
        withRetries(Shop::consume);
    }

    static void publish(Channel channel) throws Exception {
        channel.confirmSelect();
        for (; confirmed < ORDERS; confirmed++) {
            channel.basicPublish("", "shop", MessageProperties.PERSISTENT_BASIC, String.valueOf(confirmed).getBytes());
            channel.waitForConfirmsOrDie(10_000);
            Thread.sleep(20);
        }
    }

    static void consume(Channel channel) throws Exception {
        channel.basicQos(10);
        channel.basicConsume("shop", false, (tag, order) -> {
            consumed.add(new String(order.getBody()));
            channel.basicAck(order.getEnvelope().getDeliveryTag(), false);
        }, tag -> channel.abort());
        while (consumed.size() < ORDERS) {
            Thread.sleep(100);
            if (!channel.isOpen()) throw channel.getCloseReason();
        }
    }

    /** Runs the work on each node in turn, until it succeeds. */
    static void withRetries(Work work) {
        String[] urls = System.getenv("AMQP_URLS").split(",");
        ConnectionFactory factory = new ConnectionFactory();
        factory.setAutomaticRecoveryEnabled(false);
        for (int attempt = 0; ; attempt++) {
            try {
                factory.setUri(urls[attempt % urls.length]);
                try (Connection connection = factory.newConnection()) {
                    Channel channel = connection.createChannel();
                    channel.queueDeclare("shop", true, false, false, null);
                    work.run(channel);
                    return;
                }
            } catch (Exception error) {
                System.out.println("reconnecting after " + error);
                LockSupport.parkNanos(200_000_000);
            }
        }
    }
}
