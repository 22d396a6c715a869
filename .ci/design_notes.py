"""An mdBook preprocessor that adds the pages outside `docs/` to which the manual links.

The design notes stay beside their code, so the manual's relative links work in the repository.
This program follows those links, adds each page under `design/`, and points the links there.
All paths are relative to `docs/`, where mdBook starts it.
"""

import json
import os
import re
import sys
from pathlib import Path
from typing import Any

LINK_TARGET = re.compile(r"(?<=\]\()[\w./-]+(?=[#)])")


def site_path(source: str) -> str:
    """Returns where a file of the repository is on the site."""
    return re.sub(r"^\.\./", "design/", source).replace("README.md", "index.md")


def rewrite_links(text: str, source: str, outside: list[str]) -> str:
    """Points the links of the page `source` at the site, and appends new pages to `outside`."""

    def rewrite(link: re.Match[str]) -> str:
        target = os.path.relpath(Path(source).parent / link[0])
        if target.startswith("../") and target.endswith(".md") and target not in outside:
            outside.append(target)
        return os.path.relpath(site_path(target), Path(site_path(source)).parent)

    return LINK_TARGET.sub(rewrite, text)


def add_linked_pages(items: list[Any]) -> None:
    """Appends the linked pages to the book's items, which must not be nested."""
    outside: list[str] = []
    for chapter in (item["Chapter"] for item in items if "Chapter" in item):
        chapter["content"] = rewrite_links(chapter["content"], chapter["source_path"], outside)
    pages = {}
    for source in outside:  # The list grows as notes link to further notes.
        pages[source] = rewrite_links(Path(source).read_text(encoding="utf-8"), source, outside)
    items.append({"PartTitle": "Internals"})
    for source, text in sorted(pages.items()):
        chapter = {
            "name": text.splitlines()[0].removeprefix("# "),
            "content": text,
            "path": site_path(source),
            "sub_items": [],
            "parent_names": [],
        }
        items.append({"Chapter": chapter})


# With arguments, mdBook only asks whether its renderer is supported.
if __name__ == "__main__" and len(sys.argv) == 1:
    _context, book = json.load(sys.stdin.buffer)
    add_linked_pages(book["items"])
    json.dump(book, sys.stdout)
