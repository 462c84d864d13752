# The Jenkins folder, with the shared library for its jobs. It is created if missing and never updated, because it
# also holds the credentials and permissions that administrators add.
- job:
    name: "{jenkins-folder}"
    project-type: folder
    display-name: Shop
    description: >-
      The jobs that operate the shop's platform. They are defined in git (jobs/); Sync Jenkins jobs reports manual
      changes as drift.
    properties:
      - raw:
          xml: |
            <org.jenkinsci.plugins.workflow.libs.FolderLibraries plugin="pipeline-groovy-lib">
              <libraries>
                <org.jenkinsci.plugins.workflow.libs.LibraryConfiguration>
                  <name>{library}</name>
                  <retriever class="org.jenkinsci.plugins.workflow.libs.SCMSourceRetriever">
                    <scm class="jenkins.plugins.git.GitSCMSource" plugin="git">
                      <id>{library}</id>
                      <remote>{git-url}</remote>
                      <credentialsId>{git-credentials}</credentialsId>
                      <traits>
                        <jenkins.plugins.git.traits.BranchDiscoveryTrait/>
                      </traits>
                    </scm>
                  </retriever>
                  <defaultVersion>{git-branch}</defaultVersion>
                  <implicit>false</implicit>
                  <allowVersionOverride>true</allowVersionOverride>
                  <includeInChangesets>false</includeInChangesets>
                </org.jenkinsci.plugins.workflow.libs.LibraryConfiguration>
              </libraries>
            </org.jenkinsci.plugins.workflow.libs.FolderLibraries>
