"""Runs the manual's code examples; see README.md. examples.sh sets up the environment."""

import argparse
import os
import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.parse import quote

import programs
import psycopg
from commands import shell, tidy
from pages import TABS, Block, finish, manual, read_blocks, report

WORK = Path(os.environ["EXAMPLES_DIR"])
OPTIONS = {
    "title",
    "until",
    "setup",
    "params",
    "alternatives",
    "error",
    "file",
    "suite",
    "untested",
}
SUITES = re.findall(r"^\w\S*", Path("test/suites.txt").read_text(), re.M)


def execute(database, statement):
    with psycopg.connect(dbname=database, autocommit=True) as connection:
        cursor = connection.execute(statement)
        return cursor.fetchall() if cursor.description else None


def check_settings(block):
    for name, value in re.findall(r"^([^#\s]+) *=? *([^#\n]*)", block.code, re.M):
        value = value.strip(" '")
        try:
            with suppress(psycopg.errors.CantChangeRuntimeParam):
                execute("postgres", f"SET {name} = '{value}'")
            report(True, block)
        except psycopg.Error as error:
            report(False, block, str(error))


def is_runnable(block):
    """Returns whether to run the block. Any other block is checked here, as far as possible."""
    options = block.options
    if unknown := options.keys() - OPTIONS:
        report(False, block, f"unknown options: {unknown}")
    elif "file" in options:
        source = Path(options["file"]).read_text()
        same = "\n".join(tidy(block.code)) in "\n".join(tidy(source))
        report(same, block, f"the block does not match {options['file']}")
    elif "suite" in options:
        if options["suite"] not in SUITES:
            report(False, block, "the suite is not listed in test/suites.txt")
    elif "untested" in options:
        pass
    elif block.page == Path("README.md") and block.language == "sh":
        pass  # These commands start the demo and the test suites themselves.
    elif "\\gset" in block.code and not block.hidden and "guides" in block.page.parts:
        report(False, block, "SQL in a guide must work in any client")
    elif "title" in options or block.language in ("sh", *TABS.values()):
        return True
    elif block.language == "conf":
        check_settings(block)
    elif block.language not in ("text", "json", "mermaid", "signature"):
        report(False, block, "nothing tests this block, so mark it as untested")
    return False


def language_of(block):
    """Returns the language of the Run that the block belongs to."""
    return block.tab or (block.language if block.language in TABS.values() else "sql")


class Run:
    """The blocks of one page in one language, with their own directory and database."""

    def __init__(self, page, language, blocks):
        self.page, self.language = page, language
        self.setup = [b for b in blocks if "setup" in b.options]
        self.blocks = [b for b in blocks if language_of(b) == language and b not in self.setup]
        self.program = [
            b for b in self.blocks if b.language == language and "title" not in b.options
        ]
        self.name = re.sub(r"\W", "_", f"{page.with_suffix('')}_{language}").lower()
        self.directory = WORK / self.name
        host, port, user = (os.environ[name] for name in ("PGHOST", "PGPORT", "PGUSER"))
        url = f"postgresql://{user}@localhost:{port}/{self.name}?host={quote(host)}"
        self.env = dict(os.environ, PGDATABASE=self.name, DATABASE_URL=url)
        self.runnable = True

    def report(self, ok: bool, detail: str, check: str = "runs", at: Block | None = None) -> bool:
        """Records a result. test/releases/expected.py reads the page and language from its name."""
        return report(ok, f"{at or self.page}: {self.language} {check}", detail)

    def save(self, block):
        path = self.directory / block.options["title"]
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(block.code)

    def prepare(self):
        """Writes the program, and the files that it may import."""
        self.directory.mkdir()
        for name in ("go.mod", "go.sum"):
            shutil.copy(WORK / name, self.directory)
        if not self.program and self.language != "js":
            return
        for block in self.blocks:
            if "title" in block.options:
                self.save(block)
        if self.language == "js" and self.program:
            (self.directory / "page.mts").write_text(programs.typescript(self.program))
        elif self.language == "python":
            (self.directory / f"{self.name}.py").write_text(programs.python(self.program))
        elif self.language == "go":
            (WORK / f"page_{self.name}").mkdir()
            (WORK / f"page_{self.name}/page.go").write_text(programs.go(self.program))

    @contextmanager
    def database(self):
        if self.program and "CREATE EXTENSION" in self.program[0].code:
            execute("postgres", f"CREATE DATABASE {self.name}")
        else:
            execute("postgres", f"CREATE DATABASE {self.name} TEMPLATE with_jobq")
            execute(self.name, Path("sql/include/new_identity.sql").read_text())
        if self.language != "sql":
            execute("postgres", f"ALTER DATABASE {self.name} SET jobq.test = on")
        for block in self.setup:
            execute(self.name, block.code)
        yield
        if execute(self.name, "SELECT FROM pg_extension WHERE extname = 'jobq'"):
            damage = execute(self.name, "SELECT * FROM jobq.verify()")
            self.report(not damage, str(damage), "passes jobq.verify()")
        execute("postgres", f"DROP DATABASE {self.name} WITH (FORCE)")

    def run(self):
        with self.database():
            for block in self.blocks:
                if "title" in block.options:
                    self.save(block)
                elif block.language == "sh":
                    self.run_shell(block)
                elif block not in self.program:
                    report(False, block, f"this block can't run in a {self.language} tab")
                elif block is self.program[-1]:
                    self.run_sql() if self.language == "sql" else self.run_program()

    def run_shell(self, block):
        ok, output = shell(block.code, self.directory, self.env, block.options.get("until"))
        printed = all(line in output for line in tidy(block.output or ""))
        self.report(ok and printed, output, at=block)

    def run_program(self):
        command = {
            "js": "node --enable-source-maps page.mjs",
            "python": f"python {self.name}.py",
            "go": f"../app page_{self.name}",
        }[self.language]
        ok, output = shell(command, self.directory, self.env)
        self.report(ok, output[-4000:])

    def run_sql(self):
        (self.directory / "page.sql").write_text(programs.psql(self.program))
        ok, stdout = shell("psql -Xq <page.sql 2>stderr", self.directory, self.env)
        stderr = (self.directory / "stderr").read_text()
        outputs, errors = stdout.split("@@@\n")[1:], stderr.split("@@@\n")[1:]
        self.report(ok and len(outputs) == len(self.program), stderr[-4000:])
        for block, output, error in zip(self.program, outputs, errors, strict=False):
            # psql's own errors have no SQLSTATE.
            failure = r"^(?:ERROR|FATAL): +(\w{5}):|^invalid command|^error: |for \\gset$"
            expected = {block.options["error"]} if "error" in block.options else set()
            if set(re.findall(failure, error, re.M)) != expected:
                self.report(False, error or "the block did not fail as expected", at=block)
            else:
                same = block.output is None or tidy(output) == tidy(block.output)
                self.report(same, f"unexpected output:\n{output}", at=block)


def compile_js(runs: list[Run]) -> None:
    """Compiles all pages at once, because tsc starts slowly, and gives each page its errors."""
    # The second run also checks the files that pages save, and must not overwrite them.
    ok, output = shell("tsc --noCheck && tsc --noEmit --checkJs", WORK)
    rest = output
    for run in runs:
        error = re.compile(rf"^{run.name}/.*\n(?: .*\n)*", re.M)
        run.report(not error.search(output), "".join(error.findall(output)), "compiles")
        rest = error.sub("", rest)
    report(ok or (output and not rest), "the js prelude compiles", rest)


def compile_python(runs: list[Run]) -> None:
    """Type-checks one page at a time, because pages may have modules with the same name."""
    for run in runs:
        command = f"python -m mypy --no-error-summary {run.name}/{run.name}.py"
        run.report(*shell(command, WORK), "compiles")


def compile_go(runs: list[Run]) -> None:
    """Compiles each page, and links those that have no errors into one program."""
    for run in runs:
        run.runnable = run.report(*shell(f"go build ./page_{run.name}", WORK), "compiles")
    packages = [f"page_{run.name}" for run in runs if run.runnable]
    (WORK / "main.go").write_text(programs.go_main(packages))
    ok, output = shell("go build main.go && mv main app", WORK)
    report(ok, "the go examples link", output)


def compile_programs(language, runs):
    """Compiles or type-checks all programs in a language."""
    if runs := [run for run in runs if run.language == language and run.program]:
        {"js": compile_js, "python": compile_python, "go": compile_go}[language](runs)


def run_sql_pages(runs):
    """Runs one page at a time, because all databases share the roles that a page creates."""
    for run in runs:
        run.run()
        databases = "SELECT datname FROM pg_database WHERE oid >= 16384"
        for (name,) in execute("postgres", databases + " AND datname !~ '_(js|python|go|jobq)$'"):
            execute("postgres", f'DROP DATABASE "{name}" WITH (FORCE)')
        for (name,) in execute("postgres", "SELECT rolname FROM pg_roles WHERE oid >= 16384"):
            execute("postgres", f'DROP OWNED BY "{name}"; DROP ROLE "{name}"')


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=TABS.values(), help="run one language")
    parser.add_argument("pages", nargs="*", type=Path, default=manual())
    arguments = parser.parse_args()
    languages = [arguments.only] if arguments.only else TABS.values()

    execute("postgres", "CREATE DATABASE with_jobq")
    execute("with_jobq", "CREATE EXTENSION jobq")
    runs = []
    for page in arguments.pages:
        blocks = list(filter(is_runnable, read_blocks(page)))
        runs += [run for language in languages if (run := Run(page, language, blocks)).blocks]
    for run in runs:
        run.prepare()
    with ThreadPoolExecutor(4) as pool:
        sql = pool.submit(run_sql_pages, [run for run in runs if run.language == "sql"])
        list(pool.map(lambda language: compile_programs(language, runs), ("js", "python", "go")))
        list(pool.map(Run.run, [run for run in runs if run.language != "sql" and run.runnable]))
        sql.result()
    finish()


main()
