<?xml version="1.0" encoding="utf-8"?>
<flow-definition plugin="workflow-job">
  <definition class="org.jenkinsci.plugins.workflow.cps.CpsFlowDefinition" plugin="workflow-cps">
    <script>import groovy.json.JsonOutput
withEnv([
    'THEMS_FOLDER=shop',
    'THEMS_PLATFORM_REPOSITORY=https://git.example.com/shop/platform.git',
    'THEMS_PLATFORM_BRANCH=main',
    'THEMS_PLATFORM_DIRECTORY=it\'s $HOME \\u0041/',
    'THEMS_REPOSITORY=https://git.example.com/shop/thems-jobs.git',
    'THEMS_PACKAGE_VERSION=v1',
]) {
returnToBaseline()
}
…</script>
    <sandbox>true</sandbox>
  </definition>
  <actions/>
  <description>Drains and removes the VMs of events that have ended. Routine does this every ten minutes.

Defined in git: jobs/return-to-baseline.yaml. Changes made here show up as drift in Sync Jenkins jobs.</description>
  <keepDependencies>false</keepDependencies>
  <disabled>false</disabled>
  <displayName>Return to baseline</displayName>
  <properties>
    <org.jenkinsci.plugins.workflow.job.properties.DisableConcurrentBuildsJobProperty/>
    <jenkins.model.BuildDiscarderProperty>
      <strategy class="hudson.tasks.LogRotator">
        <daysToKeep>30</daysToKeep>
        <numToKeep>200</numToKeep>
        <artifactDaysToKeep>30</artifactDaysToKeep>
        <artifactNumToKeep>100</artifactNumToKeep>
      </strategy>
    </jenkins.model.BuildDiscarderProperty>
    <org.jenkinsci.plugins.workflow.job.properties.DurabilityHintJobProperty>
      <hint>PERFORMANCE_OPTIMIZED</hint>
    </org.jenkinsci.plugins.workflow.job.properties.DurabilityHintJobProperty>
  </properties>
</flow-definition>
