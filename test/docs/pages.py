"""Finds the manual's pages, parses their code blocks, and counts test results."""

import re
import shlex
import sys
import textwrap
from dataclasses import dataclass
from pathlib import Path

TABS = {"Node.js": "js", "Python": "python", "Go": "go", "SQL": "sql"}
ALIASES = {"ts": "js", "typescript": "js", "javascript": "js", "shell": "sh", "bash": "sh"}
FENCE = re.compile(r"^( *`{3,})(.*)\n((?:.*\n)*?)\1$", re.M)


@dataclass
class Block:
    page: Path
    line: int  # line number of the opening fence
    language: str
    options: dict[str, str]
    code: str
    tab: str | None  # the language of the enclosing tab
    hidden: bool
    output: str | None = None  # the text block directly below

    def __str__(self):
        return f"{self.page}:{self.line}"


def manual():
    """Returns the pages that are written for users."""
    readmes = [Path(d, "README.md") for d in (".", "clients/node", "clients/python", "clients/go")]
    return readmes + [p for p in sorted(Path("doc").rglob("*.md")) if "_site" not in p.parts]


def read_blocks(page):
    text = page.read_text()
    blocks, previous_end = [], 0
    for fence in FENCE.finditer(text):
        before, code = text[: fence.start()], textwrap.dedent(fence[3])
        language, *options = shlex.split(fence[2]) or [""]
        if language == "text" and blocks and not before[previous_end:].strip():
            blocks[-1].output = code
        summary = re.search(r"<summary>(.*)</summary>", before.rpartition("</details>")[2])
        blocks.append(
            Block(
                page=page,
                line=before.count("\n") + 1,
                language=ALIASES.get(language, language),
                options=dict(option.partition("=")[::2] for option in options),
                code=code,
                tab=TABS.get(summary[1]) if summary else None,
                hidden=before.rfind("<!--") > before.rfind("-->"),
            )
        )
        previous_end = fence.end()
    return blocks


results = []


def report(ok, name, detail=""):
    """Records a result, and prints it if it is a failure. Returns ok."""
    results.append(bool(ok))
    if not ok:
        print(f"not ok - {name}\n{textwrap.indent(detail, '    ')}".rstrip(), flush=True)
    return ok


def finish():
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    sys.exit(0 if results and all(results) else 1)
