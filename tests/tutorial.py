"""Prints a bash script that follows a tutorial page and fails where the page is wrong.

`sh` blocks must succeed. In `console` blocks, each `$` line must print the lines below it, and fail only if
they start with `error:`. Any other block is saved under the name in its "Save this as `NAME`:" line.
"""

import re
import shlex
import sys
from collections.abc import Iterator
from pathlib import Path

PRELUDE = r"""
set -euo pipefail
expect() {
    local printed failed=no should_fail=no
    echo "\$ $1"
    printed=$(eval "$1" 2>&1) || failed=yes
    [[ "$2" != error:* ]] || should_fail=yes
    diff -u --label "the page" --label printed <(echo "$2") <(echo "$printed")
    [[ $failed == "$should_fail" ]] || { echo "failed: $failed, expected: $should_fail"; exit 1; }
}
"""


def block(intro: str, language: str, body: str) -> Iterator[str]:
    if language == "sh":
        yield f"printf %s {shlex.quote(body)}\n{body}"
    elif language == "console":
        for case in re.split(r"^\$ ", body, flags=re.MULTILINE)[1:]:
            command, _, output = case.partition("\n")
            yield f"expect {shlex.quote(command)} {shlex.quote(output.rstrip())}"
    elif name := re.search(r"Save this as `([^`]+)`:$", intro):
        yield f"printf %s {shlex.quote(body)} > {shlex.quote(name[1])}"
    else:
        sys.exit(f"a {language} block has no file name: {intro}")


def main() -> None:
    pieces = Path(sys.argv[1]).read_text().split("```")
    if len(pieces) < 3:
        sys.exit("the page has no commands")
    print(PRELUDE)
    for prose, fenced in zip(pieces[::2], pieces[1::2], strict=False):
        info, _, body = fenced.partition("\n")
        print(*block(prose.rstrip().rpartition("\n")[2], info.split(",")[0], body), sep="\n")


if __name__ == "__main__":
    main()
