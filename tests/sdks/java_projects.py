"""The Maven projects that tests run. Starting Maven costs more than building one of them."""

import re
from pathlib import Path
from typing import Final, NamedTuple

from tests.support.commands import ROOT
from tests.support.documents import blocks

PAGE: Final = "docs/sdks/java.md"
BOOT_VERSIONS: Final = ("4.2.1", "3.5.16")

_POM: Final = """
    <project xmlns="http://maven.apache.org/POM/4.0.0">
      <modelVersion>4.0.0</modelVersion>
      <groupId>shop</groupId><artifactId>{name}</artifactId><version>1</version>
      {more}
      <properties>
        <maven.compiler.release>25</maven.compiler.release>
        <project.build.sourceEncoding>UTF-8</project.build.sourceEncoding>
      </properties>
      <build><plugins>
        <plugin><artifactId>maven-resources-plugin</artifactId><version>3.5.0</version></plugin>
        <plugin><artifactId>maven-compiler-plugin</artifactId><version>3.16.0</version></plugin>
        <plugin><artifactId>maven-surefire-plugin</artifactId><version>3.7.0</version></plugin>
        <plugin><artifactId>maven-dependency-plugin</artifactId><version>3.11.0</version></plugin>
      </plugins></build>
    </project>
    """
_STARTER: Final = "org.springframework.boot:spring-boot-starter"


class Project(NamedTuple):
    """Dependencies as XML, the sources of public classes, and the version of Spring Boot if any."""

    dependencies: str
    sources: list[str]
    boot: str | None = None

    def write(self, folder: Path) -> None:
        (main := folder / "src/main/java").mkdir(parents=True)
        for source in self.sources:
            [name] = re.findall(r"^public (?:final )?class (\w+)", source, re.MULTILINE)
            (main / f"{name}.java").write_text(source, encoding="utf-8")
        more = f"<dependencies>{self.dependencies}</dependencies>"
        if self.boot:
            more += f"<parent>{_xml(f'{_STARTER}-parent:{self.boot}')}<relativePath/></parent>"
        (folder / "pom.xml").write_text(_POM.format(name=folder.name, more=more))


def write_all(folder: Path) -> None:
    """Write each project into a folder of its name, and a pom.xml that builds them in one run."""
    projects = _projects()
    for name, project in projects.items():
        project.write(folder / name)
    modules = "".join(f"<module>{name}</module>" for name in projects)
    more = f"<packaging>pom</packaging><modules>{modules}</modules>"
    (folder / "pom.xml").write_text(_POM.format(name="all", more=more))


def depending_on(*artifacts: str) -> str:
    """Return the XML of dependencies that are given as ``group:name[:version[:scope]]``."""
    return "".join(f"<dependency>{_xml(artifact)}</dependency>" for artifact in artifacts)


def _projects() -> dict[str, Project]:
    plain, spring = blocks(PAGE, "xml")
    shop, listener, *_ = blocks(PAGE, "java")
    starter = spring.splitlines()[0]
    no_jackson = f"<exclusions><exclusion>{_xml(f'{_STARTER}-jackson')}</exclusion></exclusions>"
    jpa = starter.replace("</dependency>", f"{no_jackson}</dependency>")
    jpa += depending_on(f"{_STARTER}-data-jpa", f"{_STARTER}-actuator")
    clients = depending_on(
        "com.stripe:stripe-java:35.0.0",
        "io.grpc:grpc-netty-shaded:1.86.0",
        "io.grpc:grpc-stub:1.86.0",
        "org.eclipse.angus:angus-mail:2.0.5",
        "org.springframework:spring-web:7.1.1",
        "software.amazon.awssdk:sqs:2.61.10",
        "software.amazon.awssdk:url-connection-client:2.61.10",
    )
    flyway = depending_on(
        "org.flywaydb:flyway-database-postgresql:13.15.0", "org.postgresql:postgresql:42.7.15"
    )
    programs = _read("java/Certified", "java/Failed", "java/Pooled", "story/Fail")
    return {
        "plain": Project(plain, [shop, *programs]),
        "clients": Project(plain + clients, _read("java/Clients")),
        "flyway": Project(flyway, _read("java/Migrate")),
        "checkout": Project(starter, _read("../calls/ways/programs/Checkout"), BOOT_VERSIONS[0]),
        "kafka": Project(spring, [listener, *_read("java/Bank")], BOOT_VERSIONS[0]),
        **{f"jpa-{boot}": Project(jpa, _read("java/Books"), boot) for boot in BOOT_VERSIONS},
    }


def _read(*names: str) -> list[str]:
    return [(ROOT / f"tests/sdks/{name}.java").read_text(encoding="utf-8") for name in names]


def _xml(artifact: str) -> str:
    parts = zip(("groupId", "artifactId", "version", "scope"), artifact.split(":"), strict=False)
    return "".join(f"<{tag}>{part}</{tag}>" for tag, part in parts)
