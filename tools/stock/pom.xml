<!-- The stock server that `ferromq tools bench compare` measures against, from Maven Central. Tests also use it with -Drocketmq=5.5.1. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>ferromq.bench</groupId>
  <artifactId>stock</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <properties>
    <rocketmq>5.5.0</rocketmq>
  </properties>
  <dependencies>
    <dependency>
      <groupId>org.apache.rocketmq</groupId>
      <artifactId>rocketmq-namesrv</artifactId>
      <version>${rocketmq}</version>
    </dependency>
    <dependency>
      <groupId>org.apache.rocketmq</groupId>
      <artifactId>rocketmq-broker</artifactId>
      <version>${rocketmq}</version>
    </dependency>
    <dependency>
      <groupId>org.apache.rocketmq</groupId>
      <artifactId>rocketmq-proxy</artifactId>
      <version>${rocketmq}</version>
    </dependency>
  </dependencies>
</project>
