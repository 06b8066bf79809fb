<configuration>
  <appender name="console" class="ch.qos.logback.core.ConsoleAppender">
    <encoder>
      <pattern>%level %thread %msg%n</pattern>
    </encoder>
  </appender>
  <logger name="com.zaxxer" level="error"/>
  <root level="warn">
    <appender-ref ref="console"/>
  </root>
</configuration>
