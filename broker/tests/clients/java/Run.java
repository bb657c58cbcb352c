import java.util.concurrent.TimeUnit;
import org.junit.runner.Description;
import org.junit.runner.JUnitCore;
import org.junit.runner.notification.Failure;
import org.junit.runner.notification.RunListener;

/** Runs JUnit classes one after the other, with a line for each test as `go test -v` has it. One that hangs is left. */
public class Run {
    /** So long a single test may take: one calls rabbitmqctl twenty times, and would disturb the others if it were left. */
    private static final long PATIENCE = TimeUnit.SECONDS.toNanos(240);

    private static class Lines extends RunListener {
        private Failure failure;
        private boolean skipped;
        private volatile String running;
        private volatile long began = System.nanoTime();

        @Override public void testStarted(Description test) {
            failure = null;
            skipped = false;
            running = name(test);
            began = System.nanoTime();
        }

        @Override public void testFailure(Failure failed) {
            failure = failed;
        }

        @Override public void testAssumptionFailure(Failure failed) {
            skipped = true;
        }

        @Override public void testFinished(Description test) {
            if (!skipped) {
                System.out.println((failure == null ? "--- PASS: " : "--- FAIL: ") + name(test));
            }
            if (failure != null) {
                System.out.println(failure.getTrace().lines().limit(12).reduce("", (all, line) -> all + "    " + line + "\n"));
            }
        }

        private static String name(Description test) {
            return test.getTestClass().getSimpleName() + "." + test.getMethodName();
        }
    }

    public static void main(String[] classes) throws Exception {
        for (String name : classes) {
            Lines lines = new Lines();
            Class<?> tests = Class.forName(name);
            Thread thread = new Thread(() -> {
                JUnitCore core = new JUnitCore();
                core.addListener(lines);
                core.run(tests);
            });
            thread.setDaemon(true);
            thread.start();
            while (thread.isAlive() && System.nanoTime() - lines.began < PATIENCE) {
                thread.join(100);
            }
            if (thread.isAlive()) {
                System.out.println("--- FAIL: " + lines.running + "\n    it hangs");
                for (StackTraceElement at : thread.getStackTrace()) {
                    System.out.println("    at " + at);
                }
            }
        }
        System.exit(0);
    }
}
