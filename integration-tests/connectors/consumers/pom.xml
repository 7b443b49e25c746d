<!-- Flink's formats and Canal's message class, which read change events in a test. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>ferromq</groupId>
  <artifactId>consumers</artifactId>
  <version>1</version>
  <dependencies>
    <dependency><groupId>org.apache.flink</groupId><artifactId>flink-json</artifactId><version>2.3.0</version></dependency>
    <dependency><groupId>org.apache.flink</groupId><artifactId>flink-table-common</artifactId><version>2.3.0</version></dependency>
    <dependency><groupId>com.alibaba.fastjson2</groupId><artifactId>fastjson2</artifactId><version>2.0.66</version></dependency>
    <dependency>
      <groupId>com.alibaba.otter</groupId><artifactId>canal.protocol</artifactId><version>1.1.8</version>
      <exclusions><exclusion><groupId>*</groupId><artifactId>*</artifactId></exclusion></exclusions>
    </dependency>
  </dependencies>
</project>
