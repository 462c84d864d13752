<?xml version="1.0" encoding="UTF-8"?>
<!-- Tests vars/ and jobs/*.Jenkinsfile as Jenkins runs them: its Groovy, its CPS transformer, serialized at every step. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>thems-jobs</groupId>
  <artifactId>groovy-tests</artifactId>
  <version>1</version>

  <properties>
    <project.build.sourceEncoding>UTF-8</project.build.sourceEncoding>
    <maven.compiler.release>17</maven.compiler.release>
    <checkout>${project.basedir}/../..</checkout>
    <!-- The packages that Jenkins itself opens for Groovy on Java 17. -->
    <argLine>--add-opens java.base/java.lang=ALL-UNNAMED --add-opens java.base/java.io=ALL-UNNAMED --add-opens java.base/java.util=ALL-UNNAMED</argLine>
  </properties>

  <dependencies>
    <!-- The Groovy of every Jenkins LTS. -->
    <dependency>
      <groupId>org.codehaus.groovy</groupId>
      <artifactId>groovy-all</artifactId>
      <version>2.4.21</version>
    </dependency>
    <!-- The CPS transformer: it lets a script be suspended, serialized and resumed. -->
    <dependency>
      <groupId>com.cloudbees</groupId>
      <artifactId>groovy-cps</artifactId>
      <version>1.31</version>
    </dependency>
    <dependency>
      <groupId>org.junit.jupiter</groupId>
      <artifactId>junit-jupiter</artifactId>
      <version>5.11.4</version>
      <scope>test</scope>
    </dependency>
  </dependencies>

  <build>
    <directory>${checkout}/.cache/groovy-tests</directory>
    <plugins>
      <plugin>
        <artifactId>maven-resources-plugin</artifactId>
        <version>3.3.1</version>
      </plugin>
      <plugin>
        <artifactId>maven-compiler-plugin</artifactId>
        <version>3.13.0</version>
      </plugin>
      <plugin>
        <artifactId>maven-surefire-plugin</artifactId>
        <version>3.5.2</version>
        <configuration>
          <failIfNoTests>true</failIfNoTests>
          <systemPropertyVariables>
            <checkout>${checkout}</checkout>
          </systemPropertyVariables>
        </configuration>
      </plugin>
      <plugin>
        <artifactId>maven-antrun-plugin</artifactId>
        <version>3.1.0</version>
        <executions>
          <execution>
            <id>lint</id>
            <phase>test</phase>
            <goals><goal>run</goal></goals>
            <configuration>
              <target>
                <taskdef name="codenarc" classname="org.codenarc.ant.CodeNarcTask"/>
                <codenarc ruleSetFiles="file:${project.basedir}/codenarc.groovy"
                          maxPriority1Violations="0" maxPriority2Violations="0" maxPriority3Violations="0">
                  <report type="text"><option name="writeToStandardOut" value="true"/></report>
                  <fileset dir="${checkout}" includes="vars/*.groovy,jobs/*.Jenkinsfile,Jenkinsfile"/>
                </codenarc>
              </target>
            </configuration>
          </execution>
        </executions>
        <dependencies>
          <dependency>
            <groupId>org.codenarc</groupId>
            <artifactId>CodeNarc</artifactId>
            <version>3.5.0</version>
          </dependency>
          <dependency>
            <groupId>org.slf4j</groupId>
            <artifactId>slf4j-nop</artifactId>
            <version>1.7.36</version>
          </dependency>
        </dependencies>
      </plugin>
    </plugins>
  </build>
</project>
