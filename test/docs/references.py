"""Runs the examples of the given pages on the server that the environment names.

The first line of a fenced block says how it is checked:
    sql               runs in psql, and must raise no error
    sql error=JQ001   must raise an error, and only errors with this SQLSTATE
    text              directly below an sql block: its output, except blank lines and "(n rows)"
    bash              lines "bash FILE": the file must exist
    bash FILE         an excerpt: FILE must contain these lines
    LANGUAGE FILE     must equal FILE, which other tests run, or be a block of it if it is a page
    LANGUAGE FILE excerpt   FILE must contain these lines
    sh                runs in bash, and must succeed
    conf              lines "name = value": the setting must exist and accept the value
Other blocks are not checked here. The suites readme and dev run those of README.md and
doc/get-started/local-development.md. A line "<!-- setup: STATEMENT -->" creates something that the examples assume.

The script also checks the links of the pages, and the files and functions of src/ that they name.
doc/api.md must be what scripts/docs/api.py makes, and must name every limit of src/base/limits.h.
"""

import functools
import glob
import os
import re
import subprocess
import sys

import psycopg

TIME_LIMIT = 120

passed = failed = 0


def result(ok, name, detail=""):
    global passed, failed
    if ok:
        passed += 1
        return
    failed += 1
    print("not ok - " + name, flush=True)
    for line in detail.rstrip().splitlines():
        print("    " + line)


class Block:
    def __init__(self, page, line, info):
        self.page, self.line, self.info, self.lines = page, line, info.split(), []
        self.below = None  # the text block directly below

    @property
    def kind(self):
        return self.info[0] if self.info else ""

    @property
    def text(self):
        return "\n".join(self.lines) + "\n"

    @property
    def name(self):
        return "%s:%d" % (self.page, self.line)


def read_blocks(page):
    blocks, block, last, gap = [], None, None, ""
    with open(page, encoding="utf-8") as f:
        for n, line in enumerate(f, 1):
            line = line.rstrip("\n")
            if line.startswith("```"):
                if block is None:
                    block = Block(page, n, line[3:])
                else:
                    if block.kind == "text" and last and last.kind == "sql" and not gap.strip():
                        last.below = block
                    blocks.append(block)
                    last, block, gap = block, None, ""
            elif block is not None:
                block.lines.append(line)
            else:
                gap += line
    if block is not None:
        result(False, block.name, "the block does not end")
    return blocks


def psql(database, *args, text=None):
    return subprocess.run(
        ["psql", "-X", "-q", "-d", database, *args],
        input=text,
        capture_output=True,
        text=True,
        timeout=TIME_LIMIT,
        check=False,
    )


@functools.cache
def connection(database):
    return psycopg.connect(dbname=database, autocommit=True)


def rows(database, query):
    return connection(database).execute(query).fetchall()


@functools.cache
def template():
    """A database with the extension. Copying it is much faster than CREATE EXTENSION."""
    connection("postgres").execute("CREATE DATABASE with_jobq")
    with psycopg.connect(dbname="with_jobq") as db:
        db.execute("CREATE EXTENSION jobq")
    return "with_jobq"


def create_database(database, with_extension=True):
    source = template() if with_extension else "template1"
    connection("postgres").execute(f"CREATE DATABASE {database} TEMPLATE {source}")
    if with_extension:
        connection(database).execute(read("sql/include/new_identity.sql"))


def read(path):
    with open(path, encoding="utf-8") as f:
        return f.read()


def tidy(text):
    """Removes blank lines, padding and row counts, except "(0 rows)"."""
    lines = [line.rstrip() for line in text.splitlines() if line.strip()]
    return [line for line in lines if not re.fullmatch(r"\(([1-9]\d*) rows?\)", line)]


def run_sql(database, blocks):
    """Runs the sql blocks of a page in one session. Marks separate their output and errors."""
    script = ["\\set VERBOSITY verbose", "\\set SHOW_CONTEXT never"]
    for i, block in enumerate(blocks):
        script += ["\\echo @@@ %d" % i, "\\warn @@@ %d" % i, block.text]
    p = psql(database, text="\n".join(script) + "\n")
    out, err = (
        [s.split("\n", 1)[1] for s in re.split(r"^@@@ ", stream, flags=re.M)[1:]]
        for stream in (p.stdout, p.stderr)
    )
    for i, block in enumerate(blocks):
        if i >= len(out) or i >= len(err):
            result(
                False,
                block.name,
                "not reached: psql ended with %d\n%s" % (p.returncode, p.stderr[-2000:]),
            )
            continue
        wanted = [word[6:] for word in block.info if word.startswith("error=")]
        states = re.findall(
            r"^(?:psql:[^ ]* )?(?:ERROR|FATAL): +([0-9A-Z]{5}):", err[i], flags=re.M
        )
        # a mistake of psql's own has no state
        other = re.findall(
            r"^.*(?:invalid command|unrecognized|syntax error|error: ).*$", err[i], flags=re.M
        )
        ok = set(states) == set(wanted) and not (other and not wanted)
        detail = "wanted error %s, got:\n%s" % (wanted[0] if wanted else "none", err[i])
        if ok and block.below and tidy(out[i]) != tidy(block.below.text):
            ok, detail = False, "it prints:\n" + out[i]
        result(ok, block.name, detail)


def run_page(page):
    database = "doc_" + re.sub(r"\W", "_", os.path.splitext(os.path.basename(page))[0].lower())
    blocks = read_blocks(page)
    sql = [b for b in blocks if b.kind == "sql"]
    if sql:
        create_database(database, with_extension="CREATE EXTENSION" not in sql[0].text)
        for statement in re.findall(r"^<!-- setup: (.*) -->$", read(page), flags=re.M):
            connection(database).execute(statement)
        run_sql(database, sql)
        bad = rows(database, "SELECT * FROM jobq.verify()")
        result(not bad, page + ": jobq.verify() at the end", str(bad))
    for block in blocks:
        if block.kind == "bash":
            check_bash(block)
        elif block.kind == "sh":
            p = subprocess.run(
                ["bash", "-e", "-o", "pipefail"],
                input=block.text,
                capture_output=True,
                text=True,
                timeout=TIME_LIMIT,
                env=dict(os.environ, PGDATABASE=database),
                check=False,
            )
            result(p.returncode == 0, block.name, p.stdout + p.stderr)
        elif block.kind == "conf":
            check_conf(block)
        elif block.kind != "sql" and len(block.info) > 1:
            check_copy(block)


def check_copy(block):
    path = block.info[1]
    if path.endswith(".md"):
        same = block.text in [b.text for b in read_blocks(path)]
    elif block.info[2:] == ["excerpt"]:
        same = block.text in read(path)
    else:
        same = block.text == read(path)
    result(same, block.name, "this differs from " + path)


def check_bash(block):
    if len(block.info) > 1:
        path = block.info[1]
        result(block.text in read(path), block.name, path + " does not contain these lines")
        return
    for line in block.lines:
        m = re.match(r"bash (\S+)", line)
        result(bool(m) and os.path.exists(m.group(1)), block.name, line)


def check_conf(block):
    for line in block.lines:
        m = re.match(r"([a-z_.]+) = ([^#]*)", line)
        if not m:
            result(not line.strip() or line.startswith("#"), block.name, line)
            continue
        value = m.group(2).strip().strip("'")
        # If a session cannot change the setting, this checks only its name.
        p = psql(
            "postgres",
            "-v",
            "ON_ERROR_STOP=1",
            "-c",
            "BEGIN",
            "-c",
            "SET LOCAL %s = '%s'" % (m.group(1), value),
            "-c",
            "ROLLBACK",
        )
        ok = p.returncode == 0 or "cannot be changed" in p.stderr
        result(ok, block.name, line + "\n" + p.stderr)


def check_generated():
    command = [sys.executable, "scripts/docs/api.py", "--check"]
    p = subprocess.run(command, capture_output=True, text=True, timeout=TIME_LIMIT, check=False)
    result(p.returncode == 0, "doc/api.md and test/catalog.txt are current", p.stdout + p.stderr)


def check_limits(page):
    header, text = (
        read("src/base/limits.h"),
        read(page).partition("\n## Limits\n")[2].partition("\n#")[0],
    )
    limits = re.findall(r"^#define (JOBQ_(?:MAX|DEFAULT)_\w+) (\d+)\b", header, flags=re.M)
    result(len(limits) > 5, "src/base/limits.h: limits found")
    for name, value in limits:
        result(
            re.search(r"(?<!\d)(?<!\d,)%s(?!,?\d)" % "{:,}".format(int(value)), text) is not None,
            "%s: %s" % (page, name),
            value,
        )


def check_names(pages):
    """The files and functions that pages about the source name exist."""
    source = ""
    for name in glob.glob("src/**/*.[ch]", recursive=True) + glob.glob("src/*/*.sql"):
        with open(name, encoding="utf-8") as f:
            source += f.read()
    for page in pages:
        with open(page, encoding="utf-8") as f:
            text = re.sub(r"^```.*?^```", "", f.read(), flags=re.M | re.S)
        missing = [
            n
            for n in sorted(set(re.findall(r"`([\w/]+\.[ch]|\w+\(\))`", text)))
            if not (
                re.search(r"\b%s\(" % n[:-2], source)
                if n.endswith(")")
                else glob.glob("src/**/" + n.removeprefix("src/"), recursive=True)
            )
        ]
        result(not missing, page + ": files and functions of src/", "there is no %s" % missing)


def check_links(page):
    for target in re.findall(r"\]\(([^)]+)\)", read(page)):
        path, _, anchor = target.partition("#")
        where = os.path.normpath(os.path.join(os.path.dirname(page), path)) if path else page
        ok = os.path.exists(where)
        if ok and anchor:
            with open(where, encoding="utf-8") as f:
                headings = re.findall(r"^#+ (.*)$", f.read(), flags=re.M)
            ok = anchor in [re.sub(r"[^\w\- ]", "", h.lower()).replace(" ", "-") for h in headings]
        result(ok, "%s: link %s" % (page, target))


def main():
    pages = sys.argv[1:]
    for page in pages:
        try:
            run_page(page)
        except subprocess.TimeoutExpired as e:
            result(False, page, "took longer than %d s: %s" % (TIME_LIMIT, e.cmd))
        check_links(page)
    if "doc/api.md" in pages:
        check_generated()
        check_limits("doc/api.md")
    if "doc/internals/architecture.md" in pages:
        about_source = sorted(glob.glob("src/**/*.md", recursive=True))
        for page in sorted({*about_source, *glob.glob("*/README.md")} - set(pages)):
            check_links(page)
        check_names(["doc/internals/architecture.md"] + about_source)
    if "doc/README.md" in pages:
        linked = read("doc/README.md")
        for page in set(glob.glob("*.md", root_dir="doc")) - {"README.md"}:
            result("(%s)" % page in linked, "doc/README.md: link to " + page)
    print("%d passed, %d failed" % (passed, failed))
    sys.exit(failed > 0 or passed == 0)


main()
