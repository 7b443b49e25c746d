"""stage.py FOLDER   writes the input of mdBook: the pages, their images and SUMMARY.md.

The tables of docs/README.md are the only list of pages. They may name pages outside docs/.
A link to any other file of the repository becomes text with its path, because the site lacks it.
"""

import os
import re
import shutil
import sys
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
INDEX = DOCS / "README.md"
INTERNALS = DOCS / "internals"
CONTRIBUTORS_SECTION = "For contributors"
# A row whose link has an anchor refers to a page that another row lists.
ROW = re.compile(r"\| \[(?P<title>[^]]+)\]\((?P<path>[^)#]+\.md)\) \|")
# Code is matched too, so that text in it is never taken for a link.
CODE_OR_LINK = re.compile(
    r"(?P<ticks>`+).+?(?P=ticks)"
    r"|(?P<image>!?)\[(?P<label>(?:`[^`]*`|[^][`])*)\]\((?P<path>[^\s():#]+)(?P<anchor>#[^\s)]*)?\)",
    re.DOTALL,
)


@dataclass(frozen=True)
class Page:
    section: str
    title: str
    file: Path

    @property
    def place(self) -> Path:
        """The path in the site. All pages for contributors are under internals/."""
        if self.section == CONTRIBUTORS_SECTION and not self.file.is_relative_to(DOCS):
            return "internals" / place_of(self.file)
        return place_of(self.file)


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    folder = Path(sys.argv[1])
    pages = read_index()
    if problems := check_index(pages):
        sys.exit("\n".join(f"docs/README.md: {problem}" for problem in problems))
    places = {page.file: page.place for page in pages}
    for page in pages:
        copy_page(page, places, folder)
    (folder / "SUMMARY.md").write_text(summary(pages), encoding="utf-8")


def read_index() -> list[Page]:
    pages = [Page("", "Contents", INDEX)]
    section = ""
    for line in INDEX.read_text(encoding="utf-8").splitlines():
        if line.startswith("## "):
            section = line.removeprefix("## ")
        elif row := ROW.match(line):
            pages.append(Page(section, row["title"], (DOCS / row["path"]).resolve()))
    return pages


def check_index(pages: list[Page]) -> list[str]:
    unlisted = set(DOCS.rglob("*.md")) - {page.file for page in pages}
    problems = [f"add a row for {file.relative_to(DOCS)}" for file in sorted(unlisted)]
    for page in pages:
        if page.file.is_relative_to(INTERNALS) and page.section != CONTRIBUTORS_SECTION:
            problems.append(f"move the row '{page.title}' to the section '{CONTRIBUTORS_SECTION}'")
    return problems


def place_of(file: Path) -> Path:
    if file.is_relative_to(DOCS):
        return file.relative_to(DOCS)
    return "repository" / file.relative_to(ROOT)


def copy_page(page: Page, places: dict[Path, Path], folder: Path) -> None:
    """Copies a page and its images, and adapts its links to their places in the site."""

    def adapt(link: re.Match[str]) -> str:
        if link["ticks"]:
            return link[0]
        file = (page.file.parent / link["path"]).resolve()
        if not file.exists() or not file.is_relative_to(ROOT):
            # The check of the site reports this link.
            return link[0]
        if link["image"]:
            place = place_of(file)
            shutil.copyfile(file, with_parents(folder / place))
        elif file in places:
            place = places[file]
        else:
            label, path = link["label"], str(file.relative_to(ROOT))
            return label if label.strip("`") == path else f"{label} (`{path}` in the repository)"
        target = os.path.relpath(place, page.place.parent) + (link["anchor"] or "")
        return f"{link['image']}[{link['label']}]({target})"

    text = CODE_OR_LINK.sub(adapt, page.file.read_text(encoding="utf-8"))
    with_parents(folder / page.place).write_text(text, encoding="utf-8")


def with_parents(file: Path) -> Path:
    file.parent.mkdir(parents=True, exist_ok=True)
    return file


def summary(pages: list[Page]) -> str:
    lines = ["# Summary", ""]
    section = ""
    for page in pages:
        if page.section != section:
            section = page.section
            lines += ["", f"# {section}", ""]
        lines.append(f"- [{page.title}]({page.place})")
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    main()
