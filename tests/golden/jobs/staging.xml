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
staging()
}
…</script>
    <sandbox>true</sandbox>
  </definition>
  <actions/>
  <description>Shows a git branch on a copy of the shop, at a URL of its own and behind a password. Customers are anonymized, email is caught, and payments are fake. The live shop is not changed.

Defined in git: jobs/staging.yaml. Changes made here show up as drift in Sync Jenkins jobs.</description>
  <keepDependencies>false</keepDependencies>
  <disabled>false</disabled>
  <displayName>Staging site</displayName>
  <properties>
    <jenkins.model.BuildDiscarderProperty>
      <strategy class="hudson.tasks.LogRotator">
        <daysToKeep>90</daysToKeep>
        <numToKeep>100</numToKeep>
        <artifactDaysToKeep>30</artifactDaysToKeep>
        <artifactNumToKeep>50</artifactNumToKeep>
      </strategy>
    </jenkins.model.BuildDiscarderProperty>
    <org.jenkinsci.plugins.workflow.job.properties.DurabilityHintJobProperty>
      <hint>MAX_SURVIVABILITY</hint>
    </org.jenkinsci.plugins.workflow.job.properties.DurabilityHintJobProperty>
    <hudson.model.ParametersDefinitionProperty>
      <parameterDefinitions>
        <hudson.model.ChoiceParameterDefinition>
          <name>ACTION</name>
          <description>Choose up to create a site or to deploy a new commit to it, and down to remove it with its data.</description>
          <choices class="java.util.Arrays$ArrayList">
            <a class="string-array">
              <string>list</string>
              <string>up</string>
              <string>down</string>
            </a>
          </choices>
        </hudson.model.ChoiceParameterDefinition>
        <hudson.model.StringParameterDefinition>
          <name>BRANCH</name>
          <description>A branch of the site manifest's repository. Empty means the live manifest, or for down the only site.</description>
          <defaultValue/>
          <trim>true</trim>
        </hudson.model.StringParameterDefinition>
        <hudson.model.StringParameterDefinition>
          <name>UNTIL</name>
          <description>When the site expires, such as friday 18:00 or 6 hours. Empty means in three days.</description>
          <defaultValue/>
          <trim>true</trim>
        </hudson.model.StringParameterDefinition>
        <hudson.model.BooleanParameterDefinition>
          <name>DRY_RUN</name>
          <description>Show the plan, its expected duration and the safety checks. Nothing is changed.</description>
          <defaultValue>false</defaultValue>
        </hudson.model.BooleanParameterDefinition>
      </parameterDefinitions>
    </hudson.model.ParametersDefinitionProperty>
  </properties>
</flow-definition>
