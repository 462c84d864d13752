<?xml version="1.0" encoding="utf-8"?>
<com.cloudbees.hudson.plugins.folder.Folder plugin="cloudbees-folder">
  <icon class="com.cloudbees.hudson.plugins.folder.icons.StockFolderIcon"/>
  <views/>
  <viewsTabBar class="hudson.views.DefaultViewsTabBar"/>
  <primaryView>All</primaryView>
  <healthMetrics/>
  <actions/>
  <description>The jobs that operate the shop's platform. They are defined in git (jobs/); Sync Jenkins jobs reports manual changes as drift.

Defined in git: jobs/folder.yaml. Changes made here show up as drift in Sync Jenkins jobs.</description>
  <keepDependencies>false</keepDependencies>
  <displayName>Shop</displayName>
  <blockBuildWhenDownstreamBuilding>false</blockBuildWhenDownstreamBuilding>
  <blockBuildWhenUpstreamBuilding>false</blockBuildWhenUpstreamBuilding>
  <concurrentBuild>false</concurrentBuild>
  <canRoam>true</canRoam>
  <properties/>
  <scm class="hudson.scm.NullSCM"/>
  <publishers/>
  <buildWrappers/>
</com.cloudbees.hudson.plugins.folder.Folder>
