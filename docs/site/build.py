#!/usr/bin/env python3
"""Builds the manual and the Python reference into FOLDER/html, with Zensical. It fails at a broken link.

The pages are written for GitHub. This copies them with the repository's layout, and adapts what differs on a site.
The navigation is the README's table of pages, and then the tables of the reference and of the internals.
"""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SETTINGS = Path(__file__).with_name("mkdocs.yml").read_text()
REPOSITORY = re.findall(r"^repo_url: (.+)", SETTINGS, re.MULTILINE)[0]
LINK = re.compile(r"\[([^]]*)\]\((?!\w+://)([^)#]+)(#[^)]*)?\)")
FENCED = re.compile(r"^( *```.*?^ *```$)", re.MULTILINE | re.DOTALL)
# These pages have a table of further ones, under this heading.
INDEXES = {"docs/reference/python/README.md": "Pages", "ARCHITECTURE.md": "Internals"}

Navigation = list[dict[str, "str | Navigation"]]


def site_files() -> set[Path]:
    below = (path for suffix in ("md", "png", "svg") for path in ROOT.glob(f"docs/**/*.{suffix}"))
    return {*ROOT.glob("*.md"), ROOT / "specs/README.md", *below}


def adapted(page: Path, files: set[Path], revision: str) -> str:
    def link(found: re.Match[str]) -> str:
        target = (page.parent / found[2]).resolve()
        if not target.exists():
            sys.exit(f"{page.relative_to(ROOT)} links to {found[2]}, which does not exist")
        if target in files:
            return found[0]
        kind = "tree" if target.is_dir() else "blob"
        return f"[{found[1]}]({REPOSITORY}/{kind}/{revision}/{target.relative_to(ROOT)}{found[3] or ''})"

    def prose(text: str) -> str:
        # In a table's code, GitHub needs a backslash before a bar, and Python-Markdown would show it.
        return re.sub(r"`[^`\n]+`", lambda code: code[0].replace(r"\|", "|"), LINK.sub(link, text))

    def code(text: str) -> str:
        """Without rustdoc's attributes and hidden lines."""
        return re.sub(r"(?<=\A```rust),.*|^# .*\n", "", text, flags=re.MULTILINE) if text.startswith("```rust") else text

    return "".join((code if at % 2 else prose)(part) for at, part in enumerate(FENCED.split(page.read_text())))


def table_rows(page: str, heading: str) -> list[str]:
    section = (ROOT / page).read_text().partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    return [line for line in section.splitlines() if line.startswith("|") and LINK.search(line)]


def entries(page: str, row: str, listed: set[str]) -> Navigation:
    """The pages that a row links to, each only where it is first named."""
    found: Navigation = []
    for title, target, _ in LINK.findall(row):
        path = os.path.normpath(Path(page).parent / target)
        if path not in listed:
            listed.add(path)
            if path in INDEXES:
                below = entries(path, "".join(table_rows(path, INDEXES[path])), listed)
                found.append({title: [{"Overview": path}, *below]})
            else:
                found.append({title: path})
    return found


def navigation(pages: set[str]) -> Navigation:
    listed = {"README.md"}
    found: Navigation = [{"Overview": "README.md"}]
    found += [{row.split("|")[1].strip(): entries("README.md", row, listed)} for row in table_rows("README.md", "Manual")]
    if missing := sorted(pages - listed):
        sys.exit(f"add to the README's table of pages: {', '.join(missing)}")
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="its folders `pages` and `html` are replaced")
    parser.add_argument("--revision", default="main", help="the commit or branch that links to other files name")
    arguments = parser.parse_args()
    files, copies = site_files(), arguments.folder / "pages"
    for old in (copies, arguments.folder / "html"):
        shutil.rmtree(old, ignore_errors=True)
    for file in files:
        copy = copies / file.relative_to(ROOT)
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_bytes(adapted(file, files, arguments.revision).encode() if file.suffix == ".md" else file.read_bytes())
    pages = {str(file.relative_to(ROOT)) for file in files if file.suffix == ".md"}
    (arguments.folder / "mkdocs.yml").write_text(f"{SETTINGS}\nnav: {json.dumps(navigation(pages))}\n")
    environment = os.environ | {"PYTHONPATH": str(ROOT / "ctl/python/python")}
    build = ["zensical", "build", "--clean", "--strict"]
    sys.exit(subprocess.run(build, cwd=arguments.folder, env=environment, check=False).returncode)


if __name__ == "__main__":
    main()
