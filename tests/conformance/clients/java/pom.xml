<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>quoin</groupId>
  <artifactId>conformance</artifactId>
  <version>1</version>
  <properties>
    <jetcd>0.8.7</jetcd>
  </properties>
  <dependencies>
    <dependency>
      <groupId>io.etcd</groupId>
      <artifactId>jetcd-core</artifactId>
      <version>${jetcd}</version>
    </dependency>
  </dependencies>
</project>
