<!-- One official client for `ferromq tools bench compare`, which sets both properties. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>ferromq.bench</groupId>
  <artifactId>clients</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.rocketmq</groupId>
      <artifactId>${client}</artifactId>
      <version>${rocketmq}</version>
    </dependency>
  </dependencies>
</project>
