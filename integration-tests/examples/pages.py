"""Reads the examples out of the pages of the manual."""

import re
import shlex
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


@dataclass
class Block:
    language: str
    text: str
    # Set if the words before the block are "as `NAME`:".
    file: str | None


@dataclass
class Container:
    """What a `docker run` line asks of the container engine."""

    variables: dict[str, str] = field(default_factory=dict)
    # Each is HOST_ADDRESS:HOST_PORT:CONTAINER_PORT.
    ports: list[str] = field(default_factory=list)
    volumes: list[str] = field(default_factory=list)
    image: str = ""
    arguments: list[str] = field(default_factory=list)


def blocks(page: str, heading: str | None = None) -> list[Block]:
    """The blocks under a heading of a page in docs/start, or those before its first section."""
    introduction, *sections = (ROOT / "docs/start" / page).read_text().split("\n## ")
    by_heading = {section.partition("\n")[0]: section for section in sections}
    text = introduction if heading is None else by_heading[heading]

    pattern = r"(?:as `([^`]+)`[^`\n]*:\n\n)?```(\w+)[^\n]*\n(.*?)```"
    found = re.findall(pattern, text, re.DOTALL)
    return [Block(language, body, file or None) for file, language, body in found]


def container() -> Container:
    """The `docker run` line of install.md. An option that is not simulated is an error."""
    texts = [block.text for block in blocks("install.md", "Container")]
    [line] = [text for text in texts if text.startswith("docker run ")]
    words = iter(shlex.split(line.replace("\\\n", " "))[2:])

    result = Container()
    for word in words:
        match word:
            case "-d":
                pass
            case "--name":
                next(words)
            case "-e":
                name, _, value = next(words).partition("=")
                result.variables[name] = value
            case "-p":
                result.ports.append(next(words))
            case "-v":
                result.volumes.append(next(words))
            case _:
                assert not word.startswith("-"), f"the option {word} is not simulated"
                result.image = word
                result.arguments = list(words)
    return result


def dockerfile(instruction: str) -> str:
    """The argument of an instruction that the image's Dockerfile has once."""
    lines = (ROOT / "deploy/image/Dockerfile").read_text().splitlines()
    [line] = [line for line in lines if line.startswith(f"{instruction} ")]
    return line.partition(" ")[2]
