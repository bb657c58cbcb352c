package example;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

/** Runs the packaged application under Ferret. The variable FERRET_PROGRAM selects another executable. */
class FerretIT {
    private static final int TIMEOUT_MINUTES = 30;

    @Test
    void everyJobSurvivesLostReplies() throws Exception {
        assertPasses("run", "lost-replies.toml");
    }

    /** Fails with Ferret's output unless its verdict is a pass. The command can also be "explore". */
    private static void assertPasses(String command, String scenario) throws Exception {
        String program = System.getenv().getOrDefault("FERRET_PROGRAM", "ferret");
        Path log = Files.createTempFile(Path.of("target"), "ferret-", ".log");
        Process ferret = new ProcessBuilder(program, command, scenario)
                .redirectErrorStream(true)
                .redirectOutput(log.toFile())
                .start();

        try {
            assertTrue(ferret.waitFor(TIMEOUT_MINUTES, TimeUnit.MINUTES), "Ferret timed out: see " + log);
            assertEquals(0, ferret.exitValue(), Files.readString(log));
        } finally {
            ferret.destroy();
        }
    }
}
