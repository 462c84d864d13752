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
maintenance()
}
…</script>
    <sandbox>true</sandbox>
  </definition>
  <actions/>
  <description>Closes the shop for customers, or opens it again, at once. While it is closed, customers see a maintenance page. Staff can log in and work, and payment notifications arrive.

Defined in git: jobs/maintenance.yaml. Changes made here show up as drift in Sync Jenkins jobs.</description>
  <keepDependencies>false</keepDependencies>
  <disabled>false</disabled>
  <displayName>Maintenance mode</displayName>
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
        <hudson.model.ChoiceParameterDefinition>
          <name>STATE</name>
          <description>Choose on to close the shop, and off to open it. With status, nothing is changed.</description>
          <choices class="java.util.Arrays$ArrayList">
            <a class="string-array">
              <string>status</string>
              <string>on</string>
              <string>off</string>
            </a>
          </choices>
        </hudson.model.ChoiceParameterDefinition>
      </parameterDefinitions>
    </hudson.model.ParametersDefinitionProperty>
  </properties>
</flow-definition>
