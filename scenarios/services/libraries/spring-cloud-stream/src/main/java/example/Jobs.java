package example;

import static java.nio.file.StandardOpenOption.CREATE;
import static java.nio.file.StandardOpenOption.WRITE;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.function.Predicate;

/** The jobs of the example. Each step of a job leaves a file for check.sh. */
final class Jobs {
    private static final int COUNT = 6;
    private static final Path DATA = Path.of(System.getenv("FERRET_DATA"));

    /** Sends each job until {@code send} reports success. */
    static void sendAll(Predicate<String> send) {
        for (int number = 1; number <= COUNT; number++) {
            String job = "job-" + number;
            if (Files.exists(DATA.resolve(job + ".sent"))) {
                continue;
            }

            while (!send.test(job)) {
                sleep(5000);
            }
            store(job + ".sent");
            sleep(200);
        }
    }

    /** Does a job, and stores its result. Doing a job twice is harmless. */
    static void work(String job) {
        sleep(100);
        store(job + ".done");
    }

    private static void store(String name) {
        try (var file = FileChannel.open(DATA.resolve(name), CREATE, WRITE)) {
            file.force(true);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static void sleep(long milliseconds) {
        try {
            Thread.sleep(milliseconds);
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
            throw new IllegalStateException(error);
        }
    }
}
