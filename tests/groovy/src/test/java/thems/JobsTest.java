package thems;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import thems.Agent.Run;

/** Tests the scripts that jobs-sync writes into the jobs, from their golden XML. */
class JobsTest {
    private static final Map<String, String> TIMER = Map.of( // as a German controller describes it
            "_class", "hudson.triggers.TimerTrigger$TimerTriggerCause", "shortDescription", "Zeitgesteuert");

    private Agent agent;
    private Controller controller;

    @BeforeEach
    void begin(@TempDir Path home) throws IOException {
        agent = new Agent(home);
        controller = new Controller(agent);
        controller.env.put("THEMS_SCHEDULED_AGENT", "thems-jobs-scheduled");
    }

    private void build(String job, Run... runs) throws Exception {
        agent.runs.addAll(List.of(runs));
        controller.buildJob(job);
        assertNull(controller.ending);
    }

    @Test
    void aJobNeedsNoLibraryAndFetchesBothRepositories() throws Exception {
        build("scale-for-event", Run.ends(3, "Plan."), Run.ends(0, "Done."));
        assertEquals("SUCCESS", controller.result);
        assertEquals(List.of(), controller.all("libraryResource"));
        assertEquals(Files.readString(Controller.CHECKOUT.resolve("resources/bootstrap/launch.sh")), agent.script);
        assertEquals("platform package", agent.environment.get("THEMS_FETCHED"));
        assertEquals("it's $HOME \\u0041/", agent.environment.get("THEMS_PLATFORM_DIRECTORY"));
        assertEquals(agent.parameters.get(1).get("report-dir"), agent.environment.get("THEMS_REPORT"));
        assertTrue(controller.all("checkout").get(0).text("scm").contains("refs/heads/main"));
        assertTrue(agent.environment.containsKey("THEMS_SSH_KEY_FILE"));
    }

    @Test
    void aButtonWorksWhileGitIsDownAndSaysSo() throws Exception {
        agent.gitIsDown = true;
        agent.onInput = () -> assertTrue(controller.description.startsWith("Git cannot be reached"));
        build("scale-for-event", Run.ends(3, "Plan."), Run.ends(0, "Done."));
        assertEquals("UNSTABLE", controller.result);
        assertEquals("", agent.environment.get("THEMS_FETCHED").trim(), "an old checkout must not replace the copy");
        assertEquals("d94eb31acc77", agent.parameters.get(1).get("expect-plan"));
        assertTrue(controller.description.startsWith("Git cannot be reached") && controller.description.endsWith("Done."));
    }

    @ParameterizedTest
    @CsvSource({"timer,thems-jobs-scheduled", "two timers,thems-jobs-scheduled", "person,thems-jobs", "both,thems-jobs"})
    void timersAndPeopleHaveSeparateAgents(String cause, String label) throws Exception {
        Map<String, String> person = controller.causes.get(0);
        controller.causes = Map.of("timer", List.of(TIMER), "two timers", List.of(TIMER, TIMER),
                "person", List.of(person), "both", List.of(TIMER, person)).get(cause);
        build("backup", Run.ends(0, "Done."));
        assertEquals(label, controller.all("node").get(0).text("value"));
    }

    @Test
    void aControllerWithOneAgentRunsTimersThere() throws Exception {
        controller.env.clear();
        controller.causes = List.of(TIMER);
        build("routine", Run.ends(0, "Done."));
        assertEquals("thems-jobs", controller.all("node").get(0).text("value"));
        assertEquals(List.of("report/**"), agent.archived);
    }

    @Test
    void anIdleRoutineKeepsOnlyItsDescription() throws Exception {
        agent.isIdle = true;
        build("routine", Run.ends(0, "Nothing to do in 10 runs."));
        assertEquals("routine", agent.arguments.get(0));
        assertTrue(controller.description.endsWith("Nothing to do in 10 runs."));
        assertFalse(controller.steps.stream().map(Step::name)
                .anyMatch(List.of("archiveArtifacts", "junit", "publishHTML")::contains));
    }
}
