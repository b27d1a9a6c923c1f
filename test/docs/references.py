"""Checks that the links, files and API names in the documentation exist.

Also checks that the generated SQL reference is up to date. references.sh starts the server.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

import psycopg
from pages import FENCE, finish, manual, read_blocks, report

CATALOG_NAMES = """SELECT proname FROM pg_proc UNION SELECT relname FROM pg_class
    UNION SELECT attname FROM pg_attribute UNION SELECT rolname FROM pg_roles
    UNION SELECT name FROM pg_settings UNION SELECT name FROM pg_available_extensions"""
PUBLIC_SQL_NAMES = """SELECT proname FROM pg_proc WHERE pronamespace = 'jobq'::regnamespace
    UNION SELECT typname FROM pg_type WHERE typnamespace = 'jobq'::regnamespace
    UNION SELECT substr(name, 6) FROM pg_settings WHERE name LIKE 'jobq.%'"""
LIBRARY_EXPORTS = {
    "clients/node/src/api.ts": r"(\w+)(?=,| })",
    "clients/python/src/jobq/__init__.py": r'"(\w+)"',
    "clients/go/*.go": r"^(?:func |type |var |const |\t(?=Err|\w+ +[\w.]+ = ))([A-Z]\w*)",
}


def read_checkout():
    """Returns the text of each source file, without build products and installed packages."""
    texts = {}
    for directory, subdirectories, names in os.walk("."):
        skipped = re.compile(r"\.(?!github)|node_modules|dist$|_site|__pycache__|tmp_check|results")
        subdirectories[:] = [name for name in subdirectories if not skipped.match(name)]
        for path in (Path(directory, name) for name in names):
            if path.is_file() and path.suffix not in (".o", ".so", ".bc", ".gch", ".png"):
                texts[path] = path.read_text(errors="replace")
    return texts


def prose(text):
    return FENCE.sub("", text)


def words(text):
    return set(re.findall(r"\w+", text))


def exists(path, anchor):
    if not path.exists() or not anchor:
        return path.exists()
    headings = re.findall(r"^#+ (.*)$", prose(path.read_text()), re.M)
    return anchor in [re.sub(r"[^\w\- ]", "", h.lower()).replace(" ", "-") for h in headings]


def check_links(texts):
    """Checks Markdown links, and the pages that comments, messages and scripts mention."""
    for path, text in texts.items():
        if path.suffix == ".md":
            for link in re.findall(r"\]\((?!https?:)([^)]+)\)", re.sub("`[^`]*`", "", prose(text))):
                target, _, anchor = link.partition("#")
                ok = exists(path.parent / (target or path.name), anchor)
                report(ok, f"{path}: link to {link}")
        for target, anchor in re.findall(r"\b(doc/[\w/-]+\.md)#?([\w-]*)", text):
            report(exists(Path(target), anchor), f"{path}: mention of {target} {anchor}")


def check_navigation():
    for page in manual():
        if page.parts[0] == "doc" and page.name != "README.md":
            index = next(d / "README.md" for d in page.parents if (d / "README.md").exists())
            listed = f"({page.relative_to(index.parent)})" in index.read_text()
            report(listed, f"{index} lists {page}")


def check_api_names(texts):
    """A name after "jobq." must be public. Any other compound name must occur in the product."""
    with psycopg.connect() as db:
        db.execute("CREATE EXTENSION jobq")
        known = {name for (name,) in db.execute(CATALOG_NAMES)}
        public = {name for (name,) in db.execute(PUBLIC_SQL_NAMES)}
        db.execute("SELECT jobq.create_queue('q')")
        known |= words(db.execute("SELECT jobq.metrics()").fetchone()[0])
    for pattern, export in LIBRARY_EXPORTS.items():
        for path in Path().glob(pattern):
            public.update(re.findall(export, texts[path], re.M))
    public |= {path.stem for path in Path("clients/python/src/jobq").iterdir()}
    for path, text in texts.items():
        known |= words(path.name)
        is_test = re.search(r"\btests?/|_test\.go|integration|conformance|vendor", str(path))
        if path.parts[0] in ("src", "clients", "tools") and path.suffix != ".md" and not is_test:
            known |= words(text)

    for page in manual():
        others = words(" ".join(re.findall(r"<!-- other names:(.*?)-->", texts[page], re.S)))
        in_code = words("".join(block.code for block in read_blocks(page)))
        spans = " ".join(re.findall("`[^`]+`", prose(texts[page])))
        wrong = set(re.findall(r"(?<![\w/.-])jobq\.(\w+)", spans)) - public
        wrong |= set(re.findall(r"\b\w*[a-z](?:_[a-z]|[A-Z])\w*", spans)) - known - in_code
        report(not wrong - others, f"{page}: unknown names", " ".join(sorted(wrong - others)))


def check_source_names(texts):
    """Checks the files and functions that the pages about src/ mention."""
    in_src = [path for path in texts if path.parts[0] == "src"]
    source = "".join(texts[path] for path in in_src if path.suffix != ".md")
    for page in [Path("doc/internals/architecture.md"), *(p for p in in_src if p.suffix == ".md")]:
        text = prose(texts[page])
        files, functions = re.findall(r"`([\w/]+\.[ch])`", text), re.findall(r"`(\w+)\(\)`", text)
        wrong = [name for name in files if not any(path.match(name) for path in in_src)]
        wrong += [name for name in functions if not re.search(rf"\b{name}\(", source)]
        report(not wrong, f"{page}: unknown files or functions", " ".join(wrong))


def check_sql_reference():
    command = [sys.executable, "scripts/docs/api.py", "--check"]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    report(result.returncode == 0, "the generated files are current", result.stdout + result.stderr)

    header, page = Path("src/base/limits.h"), Path("doc/reference/sql/limits.md")
    limits = re.findall(r"^#define (JOBQ_(?:MAX|DEFAULT)_\w+) (\d+)\b", header.read_text(), re.M)
    numbers = re.findall(r"\d+(?:,\d+)*", page.read_text())
    report(len(limits) > 5, f"{header} has limits")
    for name, value in limits:
        report(f"{int(value):,}" in numbers, f"{page} gives {name}", value)


def main():
    texts = read_checkout()
    check_links(texts)
    check_navigation()
    check_api_names(texts)
    check_source_names(texts)
    check_sql_reference()
    finish()


main()
