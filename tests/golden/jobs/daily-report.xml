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
dailyReport()
}
…</script>
    <sandbox>true</sandbox>
  </definition>
  <actions/>
  <description>Every morning, reports to the shop owner on the previous day: visitors, orders, revenue, viewed products, slow pages and errors. Adds a GoAccess report. Changes nothing. Start it manually for another day or an event.

Defined in git: jobs/daily-report.yaml. Changes made here show up as drift in Sync Jenkins jobs.</description>
  <keepDependencies>false</keepDependencies>
  <disabled>false</disabled>
  <displayName>Daily report</displayName>
  <properties>
    <org.jenkinsci.plugins.workflow.job.properties.DisableConcurrentBuildsJobProperty/>
    <jenkins.model.BuildDiscarderProperty>
      <strategy class="hudson.tasks.LogRotator">
        <daysToKeep>180</daysToKeep>
        <numToKeep>200</numToKeep>
        <artifactDaysToKeep>60</artifactDaysToKeep>
        <artifactNumToKeep>100</artifactNumToKeep>
      </strategy>
    </jenkins.model.BuildDiscarderProperty>
    <org.jenkinsci.plugins.workflow.job.properties.DurabilityHintJobProperty>
      <hint>PERFORMANCE_OPTIMIZED</hint>
    </org.jenkinsci.plugins.workflow.job.properties.DurabilityHintJobProperty>
    <hudson.model.ParametersDefinitionProperty>
      <parameterDefinitions>
        <hudson.model.StringParameterDefinition>
          <name>DAY</name>
          <description>A date, for example 2026-12-24. Empty means yesterday.</description>
          <defaultValue/>
          <trim>true</trim>
        </hudson.model.StringParameterDefinition>
        <hudson.model.StringParameterDefinition>
          <name>EVENT</name>
          <description>The name of an event, instead of a day. The report covers the time it was scaled out.</description>
          <defaultValue/>
          <trim>true</trim>
        </hudson.model.StringParameterDefinition>
      </parameterDefinitions>
    </hudson.model.ParametersDefinitionProperty>
    <org.jenkinsci.plugins.workflow.job.properties.PipelineTriggersJobProperty>
      <triggers>
        <hudson.triggers.TimerTrigger>
          <spec>TZ=Europe/Warsaw
H 5 * * *</spec>
        </hudson.triggers.TimerTrigger>
      </triggers>
    </org.jenkinsci.plugins.workflow.job.properties.PipelineTriggersJobProperty>
  </properties>
</flow-definition>
