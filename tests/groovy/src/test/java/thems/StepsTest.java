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
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;
import thems.Agent.Run;

/** Tests each step through the Jenkinsfile of its job. */
class StepsTest {
    @TempDir
    Path home;

    private Agent agent;
    private Controller controller;

    @BeforeEach
    void begin() throws IOException {
        agent = new Agent(home);
        controller = new Controller(agent);
    }

    private Map<?, ?> build(String job, Run... runs) throws Exception {
        agent.runs.addAll(List.of(runs));
        controller.build(Files.readString(Controller.CHECKOUT.resolve("jobs/" + job + ".Jenkinsfile")));
        assertNull(controller.ending);
        return agent.parameters.get(0);
    }

    static Stream<Path> steps() throws IOException {
        return Files.list(Controller.CHECKOUT.resolve("vars")).filter(path -> path.toString().endsWith(".groovy"));
    }

    @ParameterizedTest
    @MethodSource("steps")
    void everyStepHasItsHelp(Path step) throws IOException {
        assertTrue(Files.size(Path.of(step.toString().replace(".groovy", ".txt"))) > 100);
    }

    @ParameterizedTest
    @MethodSource("steps")
    void everyStepForwardsInOneStatement(Path step) throws IOException {
        List<String> lines = Files.readAllLines(step);
        assertTrue(lines.size() <= (step.endsWith("themsJob.groovy") ? 170 : 12), step + " has " + lines.size() + " lines");
    }

    @Test
    void scaleForEvent() throws Exception {
        controller.params.putAll(Map.of("WEB", "6", "DB", "", "UNTIL", "2026-12-01T23:00+01:00", "EVENT", "gala",
                "REASON", "the autumn gala", "DRY_RUN", false));
        Map<?, ?> given = build("scale-for-event", Run.ends(3, "Plan."), Run.ends(0, "Done."));
        assertEquals("scale", agent.arguments.get(0));
        assertEquals(Map.of("web", "6", "db", ""), given.get("tier"));
        assertEquals("gala", given.get("event"));
        assertEquals("UNTIL", ((Map<?, ?>) given.get("form")).get("until"));
        assertEquals("2026-12-01T23:00+01:00", given.get("until"));
        assertTrue(agent.environment.containsKey("THEMS_SSH_KEY_FILE"));
    }

    @Test
    void scaleForEventTakesShoppers() throws Exception {
        controller.params.putAll(Map.of("SHOPPERS", "5000", "UNTIL", "3 hours", "EVENT", "gala", "DRY_RUN", false));
        assertEquals("5000", build("scale-for-event", Run.ends(3, "Plan."), Run.ends(0, "Done.")).get("shoppers"));
    }

    @Test
    void loadTestAsksAPersonAndPassesTheLimitsOn() throws Exception {
        controller.params.putAll(Map.of("SCENARIO", "locustfile.py", "MAX_P95", "1.5", "DRY_RUN", false));
        Map<?, ?> given = build("load-test", Run.ends(3, "Plan."), Run.ends(0, "Done."));
        assertEquals("load-test", agent.arguments.get(0));
        assertEquals(List.of("locustfile.py", "1.5"), List.of(given.get("scenario"), given.get("max-p95")));
        assertEquals(1, controller.all("input").size());
    }

    @Test
    void provision() throws Exception {
        controller.params.putAll(Map.of("TIERS", "web, balancer", "DRY_RUN", true));
        Map<?, ?> given = build("provision", Run.ends(3, "Plan."));
        assertEquals("provision", agent.arguments.get(0));
        assertEquals(List.of("web", "balancer"), given.get("tiers"));
        assertEquals(true, given.get("dry-run"));
    }

    @Test
    void redeployMachine() throws Exception {
        controller.params.putAll(Map.of("MACHINE", "shop-web-2", "DRY_RUN", false));
        Map<?, ?> given = build("redeploy-machine", Run.ends(3, "Plan."), Run.ends(0, "Done."));
        assertEquals("provision", agent.arguments.get(0));
        assertEquals(List.of("shop-web-2"), given.get("replace"));
        assertEquals(Map.of("replace", "MACHINE"), given.get("form"));
        assertEquals(1, controller.all("input").size());
    }

    @Test
    void osUpgradeAsksNobodyAndGivesWay() throws Exception {
        Map<?, ?> given = build("os-upgrade", Run.ends(0, "Nothing to do."));
        assertEquals("os-upgrade", agent.arguments.get(0));
        assertEquals(true, given.get("scheduled"));
        assertEquals("6:00", given.get("until"));
        assertEquals("events.yaml", given.get("calendar"));
        assertEquals(true, given.get("yes"));
        assertEquals(List.of(), controller.all("input"));
    }

    @ParameterizedTest
    @CsvSource({"galera-recover,BOOTSTRAP,bootstrap", "template-build,TIERS,tiers", "accept-host-keys,MACHINES,names",
        "provision,EXCLUDE_NODE,exclude-node"})
    void aRepairAsksAPersonAndPassesItsFieldOn(String job, String field, String option) throws Exception {
        controller.params.putAll(Map.of(field, "chosen", "DRY_RUN", false));
        assertTrue(build(job, Run.ends(3, "Plan."), Run.ends(0, "Done.")).get(option).toString().contains("chosen"));
        assertEquals(1, controller.all("input").size());
    }

    @Test
    void diagnoseAsksNobody() throws Exception {
        controller.params.putAll(Map.of("COMMAND", "logs --errors", "SINCE", "2 days"));
        Map<?, ?> given = build("diagnose", Run.ends(0, "Done."));
        assertEquals(List.of("logs --errors", "2 days"), List.of(given.get("name"), given.get("since")));
        assertEquals(List.of(), controller.all("input"));
    }

    @Test
    void osRollback() throws Exception {
        controller.params.putAll(Map.of("TIERS", "web", "DRY_RUN", false));
        Map<?, ?> given = build("os-rollback", Run.ends(3, "Plan."), Run.ends(0, "Done."));
        assertEquals("os-rollback", agent.arguments.get(0));
        assertEquals(List.of("web"), given.get("tiers"));
        assertEquals(1, controller.all("input").size());
    }

    @Test
    void restoreAsksAPersonAndPassesTheNameOn() throws Exception {
        controller.params.putAll(Map.of("BACKUP", "shop-db-3-20261201T010000Z", "DRY_RUN", false));
        Map<?, ?> given = build("restore", Run.ends(3, "Plan."), Run.ends(0, "Done."));
        assertEquals("restore", agent.arguments.get(0));
        assertEquals("shop-db-3-20261201T010000Z", given.get("name"));
        assertEquals(1, controller.all("input").size());
    }

    @ParameterizedTest
    @ValueSource(strings = {"wordpress-update", "wordpress-rollback"})
    void aChangeOfWordPressIsAgreedToByAPerson(String job) throws Exception {
        controller.params.put("DRY_RUN", false);
        build(job, Run.ends(3, "Plan."), Run.ends(0, "Done."));
        assertEquals(job, agent.arguments.get(0));
        assertEquals(1, controller.all("input").size());
    }

    @Test
    void maintenancePassesTheStateOnAndAsksNobody() throws Exception {
        controller.params.put("STATE", "on");
        Map<?, ?> given = build("maintenance", Run.ends(0, "Done."));
        assertEquals("maintenance", agent.arguments.get(0));
        assertEquals("on", given.get("state"));
        assertEquals(List.of(), controller.all("input"));
    }

    @Test
    void aStagingSiteIsCreatedAfterApproval() throws Exception {
        controller.params.putAll(Map.of("ACTION", "up", "BRANCH", "theme", "UNTIL", "6 hours", "DRY_RUN", false));
        Map<?, ?> given = build("staging", Run.ends(3, "Plan."), Run.ends(0, "Done."));
        assertEquals(List.of("theme", "6 hours"), List.of(given.get("branch"), given.get("until")));
        assertEquals(1, controller.all("input").size());
    }

    @Test
    void stagingSitesAreListedWithoutTheOtherFields() throws Exception {
        controller.params.putAll(Map.of("ACTION", "list", "BRANCH", "theme", "UNTIL", "", "DRY_RUN", false));
        Map<?, ?> given = build("staging", Run.ends(0, "Done."));
        assertEquals(List.of(false, false), List.of(given.containsKey("branch"), given.containsKey("until")));
        assertEquals(List.of(), controller.all("input"));
    }

    @Test
    void aRepairOfTheReplicaRunsOnceAndInFull() throws Exception {
        controller.params.putAll(Map.of("MAX_DELETE", "1200", "FROM_REPLICA", false, "DRY_RUN", false));
        Map<?, ?> given = build("store-replicate", Run.ends(0, "Done."));
        assertEquals("1200", given.get("max-delete"));
        assertNull(given.get("incremental"));
        assertNull(given.get("loop-minutes"));
    }

    @Test
    void purgeEmptiesAllCaches() throws Exception {
        Map<?, ?> given = build("purge", Run.ends(0, "Done."));
        assertEquals("purge", agent.arguments.get(0));
        assertEquals(true, given.get("all"));
    }

    @Test
    void theHourlyUpdateAsksNobodyAndGivesWay() throws Exception {
        Map<?, ?> given = build("hourly-update", Run.ends(0, "Nothing to do."));
        assertEquals("wordpress-update", agent.arguments.get(0));
        assertEquals(true, given.get("scheduled"));
        assertEquals(true, given.get("yes"));
        assertEquals(List.of(), controller.all("input"));
    }

    @Test
    void aHouseSaysWhichSecretsItsJobsGet() throws Exception {
        controller.env.put("THEMS_SECRETS", "THEMS_SSH_KEY_FILE=thems-ssh-key\n  THEMS_STORE_CA_KEY_FILE=thems-store-ca-key");
        build("provision", Run.ends(3, "Plan."), Run.ends(0, "Done."));
        assertTrue(agent.environment.containsKey("THEMS_STORE_CA_KEY_FILE"));
        assertFalse(agent.environment.containsKey("THEMS_PROXMOX_TOKEN_FILE"));
    }

    @ParameterizedTest
    @CsvSource({"backup,if-older", "restore-test,scheduled", "warm-pool,scheduled", "warm-pool,calendar"})
    void whatTheClockDoesAsksNobodyAndGivesWay(String job, String option) throws Exception {
        Map<?, ?> given = build(job, Run.ends(0, "Done."));
        assertEquals(job, agent.arguments.get(0));
        assertTrue(given.containsKey(option));
        assertEquals(true, given.get("yes"));
        assertEquals(List.of(), controller.all("input"));
    }

    @ParameterizedTest
    @CsvSource({"ACCEPT_VISUAL_CHANGES,true", "DRY_RUN,false"})
    void visualChangesAreAcceptedOnlyIfTicked(String ticked, boolean accepted) throws Exception {
        controller.params.put(ticked, true);
        assertEquals(accepted, build("wordpress-update", Run.ends(0, "Nothing to do.")).get("accept-visual-changes"));
    }

    @Test
    void returnToBaselineAsksNobody() throws Exception {
        Map<?, ?> given = build("return-to-baseline", Run.ends(0, "Nothing to do."));
        assertEquals("scale", agent.arguments.get(0));
        assertEquals(true, given.get("expire"));
        assertEquals(true, given.get("yes"));
        assertEquals(List.of(), controller.all("input"));
    }

    @ParameterizedTest
    @CsvSource({",events.yaml", "/etc/thems-jobs/events.yaml,/etc/thems-jobs/events.yaml"})
    void eventCalendarAsksNobodyAndReadsTheFileThatTheEnvironmentNames(String named, String read) throws Exception {
        if (named != null) {
            controller.env.put("THEMS_CALENDAR", named);
        }
        Map<?, ?> given = build("event-calendar", Run.ends(0, "Nothing to do."));
        assertEquals("scale", agent.arguments.get(0));
        assertEquals(read, given.get("calendar"));
        assertEquals(true, given.get("yes"));
        assertEquals(List.of(), controller.all("input"));
        assertEquals(List.of(), controller.all("lock"), "the run that comes first is decided by the platform's own lease");
        assertTrue(agent.environment.containsKey("THEMS_SHOP_DATABASE_PASSWORD_FILE"));
    }

    @Test
    void anEventThatWouldNotFitIsYellowAndSaid() throws Exception {
        build("event-calendar", Run.ends(5, "Event gala (2026-12-05 17:00 UTC) would not fit."));
        assertEquals("UNSTABLE", controller.result);
        assertTrue(controller.description.endsWith("Event gala (2026-12-05 17:00 UTC) would not fit."));
        assertTrue(controller.all("unstable").get(0).text("value").startsWith("Event gala"));
    }

    @Test
    void aCalendarWithAMistakeIsRedAndSaid() throws Exception {
        agent.runs.add(Run.ends(2, "events.yaml: the calendar is empty. Nothing was changed."));
        controller.build("eventCalendar()");
        assertEquals("FAILURE", controller.result);
        assertEquals("events.yaml: the calendar is empty. Nothing was changed.", controller.ending.getMessage());
    }

    @Test
    void galeraHealthWaitsForNoOtherJob() throws Exception {
        build("galera-health", Run.ends(0, "All is well."));
        assertEquals("galera-health", agent.arguments.get(0));
        assertEquals(List.of(), controller.all("lock"));
        assertTrue(agent.environment.containsKey("THEMS_DATABASE_PASSWORD_FILE"));
    }

    @Test
    void jobsSyncComparesAndAppliesWhenItIsTold() throws Exception {
        controller.params.put("APPLY", false);
        Map<?, ?> given = build("jobs-sync", Run.ends(3, "Drift."), Run.ends(0, "Done."));
        assertEquals(List.of("jobs-sync", "plan"), agent.arguments.subList(0, 2));
        assertEquals(true, given.get("detailed-exitcode"));
        assertEquals("UNSTABLE", controller.result);
        assertTrue(agent.environment.keySet().containsAll(List.of("THEMS_JENKINS_TOKEN_FILE", "THEMS_SSH_KEY_FILE")));
        controller.params.put("APPLY", true);
        build("jobs-sync");
        assertEquals(List.of("jobs-sync", "apply"), agent.arguments.subList(0, 2));
        assertEquals(true, agent.parameters.get(1).get("yes"));
        assertFalse(agent.environment.containsValue(Agent.SECRET));
    }

    @ParameterizedTest
    @CsvSource({"main,1", "feature,0"})
    void thisRepositorysPipelineSyncsJobsOnMainOnly(String branch, int syncs) throws Exception {
        controller.env.put("BRANCH_NAME", branch);
        agent.runs.add(Run.ends(0, "Done."));
        controller.build(Files.readString(Controller.CHECKOUT.resolve("Jenkinsfile")));
        assertNull(controller.ending);
        assertEquals(syncs, agent.parameters.size());
        assertTrue(controller.all("sh").stream().anyMatch(step -> step.text("value").equals("make test")));
        if (syncs > 0) {
            assertEquals(List.of("jobs-sync", "apply"), agent.arguments.subList(0, 2));
        }
    }

    @ParameterizedTest
    @CsvSource({"main,1", "feature,0"})
    void onlyMainIsRehearsedEveryNight(String branch, int triggers) throws Exception {
        controller.env.put("BRANCH_NAME", branch);
        agent.runs.add(Run.ends(0, "Done."));
        controller.build(Files.readString(Controller.CHECKOUT.resolve("Jenkinsfile")));
        Step triggered = (Step) ((List<?>) controller.all("properties").get(0).get("value")).get(0);
        assertEquals(triggers, ((List<?>) triggered.get("value")).size());
        assertTrue(controller.all("sh").stream().noneMatch(step -> step.text("value").contains("make test-all")));
    }

    @Test
    void theNightRunsTheRehearsalsAndLeavesJobsAlone() throws Exception {
        controller.env.put("BRANCH_NAME", "main");
        controller.causes = List.of(Map.of("_class", "hudson.triggers.TimerTrigger$TimerTriggerCause",
                "shortDescription", "Started by timer"));
        controller.build(Files.readString(Controller.CHECKOUT.resolve("Jenkinsfile")));
        assertNull(controller.ending);
        assertEquals(List.of("cp .cache/results.json tests/ || true; make test-all", "cp tests/results.json .cache/"),
                controller.all("sh").stream().map(step -> step.text("value")).toList());
        assertEquals(1, controller.all("junit").size());
        assertEquals(0, agent.parameters.size());
    }

    @Test
    void anotherPipelineMayGiveItsOwnParameters() throws Exception {
        agent.runs.add(Run.ends(3, "Plan."));
        controller.build("scaleForEvent(dryRun: true, parameters: [tier: [web: 4], until: '2026-12-01T23:00Z'])");
        assertNull(controller.ending);
        assertEquals(4, ((Map<?, ?>) agent.parameters.get(0).get("tier")).get("web"));
    }
}
