<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>rdq</groupId>
    <artifactId>rdq-parent</artifactId>
    <version>0.8.0</version>
  </parent>
  <artifactId>rdq-worker</artifactId>
  <description>Runs the handlers of rdq's tasks</description>

  <dependencies>
    <dependency>
      <groupId>rdq</groupId>
      <artifactId>rdq-client</artifactId>
      <version>${project.version}</version>
    </dependency>
    <dependency>
      <groupId>com.zaxxer</groupId>
      <artifactId>HikariCP</artifactId>
      <version>7.1.0</version>
      <optional>true</optional>
    </dependency>
  </dependencies>
</project>
