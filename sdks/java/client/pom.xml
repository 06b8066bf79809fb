<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>rdq</groupId>
    <artifactId>rdq-parent</artifactId>
    <version>0.8.0</version>
  </parent>
  <artifactId>rdq-client</artifactId>
  <description>Submits tasks to rdq</description>

  <dependencies>
    <dependency>
      <groupId>org.postgresql</groupId>
      <artifactId>postgresql</artifactId>
      <version>42.7.15</version>
    </dependency>
    <dependency>
      <groupId>org.slf4j</groupId>
      <artifactId>slf4j-api</artifactId>
      <version>2.0.20</version>
    </dependency>
    <dependency>
      <groupId>com.zaxxer</groupId>
      <artifactId>HikariCP</artifactId>
      <version>7.1.0</version>
      <optional>true</optional>
    </dependency>
  </dependencies>

  <build>
    <resources>
      <!-- The script that all SDKs install. Not through a link, which Git on Windows checks out as a text file. -->
      <resource>
        <directory>../../go</directory>
        <includes>
          <include>rdq.sql</include>
        </includes>
        <targetPath>rdq</targetPath>
      </resource>
    </resources>
  </build>
</project>
